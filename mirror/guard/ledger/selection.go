package ledger

import "iter"

// A full table has a million rows, but far fewer versions and clients. So a query decides once for each
// of these, and then selects the rows by their IDs.

// selection is a set of the values in an internTable. It has none that were added after it began.
type selection[T comparable] struct {
	table  *internTable[T]
	ids    []bool
	serial uint64 // that of the table when the selection began
}

// selectValues returns the values of n that keep accepts. n belongs to t. keep runs without the lock.
func selectValues[T comparable](t *table, n *internTable[T], keep func(T) bool) *selection[T] {
	t.mu.Lock()
	s := &selection[T]{table: n, ids: make([]bool, len(n.all)), serial: n.serial}
	t.mu.Unlock()

	var batch []internedValue[T]
	for from := 0; from < len(s.ids); from += pageSlots {
		t.mu.Lock()
		batch = append(batch[:0], n.all[from:min(from+pageSlots, len(s.ids))]...)
		t.mu.Unlock()

		for i, v := range batch {
			s.ids[from+i] = v.weight > 0 && keep(v.value)
		}
	}
	return s
}

// has reports whether the value with an ID is selected. The caller must hold the lock of the table.
func (s *selection[T]) has(id uint32) bool {
	if int(id) >= len(s.ids) || !s.ids[id] {
		return false
	}
	isReused := s.table.serial != s.serial && s.table.all[id].serial > s.serial
	return !isReused
}

// rowFilter selects rows of one table.
type rowFilter struct {
	subjects *selection[subject]
	clients  *selection[string] // nil selects all
	since    uint32
}

// has reports whether a row is selected. The caller must hold the lock of the table.
func (f rowFilter) has(s *slot) bool {
	return f.subjects.has(s.subject) && s.last >= f.since && (f.clients == nil || f.clients.has(s.client))
}

// total sums the selected rows of one subject.
type total struct {
	subject
	last  uint32
	cut   uint32 // see [clientList]
	count int64  // 0 if no row is selected
}

// totals yields the total of each selected subject.
func (t *table) totals(f rowFilter) iter.Seq[total] {
	return func(yield func(total) bool) {
		lasts, counts := make([]uint32, len(f.subjects.ids)), make([]int64, len(f.subjects.ids))
		add := func(s *slot) (isYielded bool) {
			if f.has(s) {
				lasts[s.subject] = max(lasts[s.subject], s.last)
				counts[s.subject] += int64(s.count)
			}
			return false
		}
		for range t.scan(add) {
		}

		for id := range uint32(len(counts)) {
			if !f.subjects.ids[id] {
				continue
			}

			t.mu.Lock()
			isPresent := f.subjects.has(id) && t.lists[id].rows > 0
			sum := total{subject: t.subjects.all[id].value, last: lasts[id], cut: t.lists[id].cut, count: counts[id]}
			t.mu.Unlock()

			if isPresent && !yield(sum) {
				return
			}
		}
	}
}
