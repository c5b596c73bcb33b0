package ledger

import "context"

// MarkUnsent queues all existing rows for [Ledger.Send] and [Ledger.SendAddresses]. From then on, rows
// are also queued whenever they change.
func (l *Ledger) MarkUnsent(ctx context.Context) error {
	for _, t := range append(l.tables(), l.addresses.fetched) {
		t.mu.Lock()
		t.unsent = make(map[key]bool, len(t.index))
		for k := range t.index {
			t.unsent[k] = true
		}
		t.mu.Unlock()
	}
	return l.awaitLoaded(ctx)
}

// Send passes batches of up to limit unsent rows, with their total counts, to the send function. If
// that fails, the rows remain queued. Send reports whether more rows may be waiting.
func (l *Ledger) Send(limit int, send func([]Row) error) (more bool, err error) {
	for _, t := range l.tables() {
		keys, rows := t.takeUnsent(limit)
		if len(rows) == 0 {
			continue
		}
		if err := send(rows); err != nil {
			t.requeue(keys)
			return false, err
		}
		more = more || len(rows) == limit
	}
	return more, nil
}

// Unsent returns the number of rows queued for [Ledger.Send].
func (l *Ledger) Unsent() (n int) {
	for _, t := range l.tables() {
		t.mu.Lock()
		n += len(t.unsent)
		t.mu.Unlock()
	}
	return n
}

func (t *table) takeUnsent(limit int) (keys []key, rows []Row) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for k := range t.unsent {
		if len(keys) == limit {
			break
		}
		e := t.entryOf(k, t.slot(t.index[k]).usage)
		keys = append(keys, k)
		rows = append(rows, e.row())
		delete(t.unsent, k)
	}
	return keys, rows
}

// requeue marks rows as unsent again. If a key has since been reused for another row, that row is
// sent an extra time, which is harmless.
func (t *table) requeue(keys []key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, k := range keys {
		if _, ok := t.index[k]; ok {
			t.unsent[k] = true
		}
	}
}
