package private

import "slices"

// snapshot is an immutable copy of a List's entries. Each change to the List creates a new one.
type snapshot struct {
	entries  []entry
	epoch    uint64
	replaced chan struct{} // closed when a newer snapshot replaces this one; nil for a nil List
}

var noEntries snapshot

// load returns the current snapshot. A zero List gets an empty snapshot on first use.
func (l *List) load() *snapshot {
	if l == nil {
		return &noEntries
	}
	if s := l.current.Load(); s != nil {
		return s
	}

	l.current.CompareAndSwap(nil, &snapshot{replaced: make(chan struct{})})
	return l.current.Load()
}

// Replace atomically replaces the entries of l with those of next, and increments [List.Epoch]. It
// does nothing if the entries are equal. The argument may be nil, but l must not be.
func (l *List) Replace(next *List) {
	entries := next.load().entries
	for {
		old := l.load()
		if slices.EqualFunc(old.entries, entries, func(a, b entry) bool { return a.Entry == b.Entry }) {
			return
		}

		updated := &snapshot{entries: entries, epoch: old.epoch + 1, replaced: make(chan struct{})}
		if l.current.CompareAndSwap(old, updated) {
			close(old.replaced)
			return
		}
	}
}

// Epoch returns the number of times that the entries have changed. To cache a result that depends
// on them, read the epoch before computing the result, and discard the result when the epoch
// changes.
func (l *List) Epoch() uint64 { return l.load().epoch }

// Changed returns a channel that is closed the next time the entries change.
func (l *List) Changed() <-chan struct{} { return l.load().replaced }

// Entries returns the entries in the order in which they were configured.
func (l *List) Entries() (all []Entry) {
	for _, e := range l.load().entries {
		all = append(all, e.Entry)
	}
	return all
}
