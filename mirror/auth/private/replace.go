package private

import "slices"

// snapshot is the content of a List in one epoch. It never changes.
type snapshot struct {
	entries  []entry
	epoch    uint64
	replaced chan struct{} // closed when the epoch ends; nil for a nil List
}

var noEntries snapshot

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

// Replace atomically gives l the entries of next. If the entries are equal,
// nothing changes. Otherwise the epoch rises. l must not be nil; next may be.
func (l *List) Replace(next *List) {
	entries := next.load().entries
	for {
		old := l.load()
		if slices.EqualFunc(old.entries, entries, func(a, b entry) bool { return a.Entry == b.Entry }) {
			return
		}
		if l.current.CompareAndSwap(old, &snapshot{entries, old.epoch + 1, make(chan struct{})}) {
			close(old.replaced)
			return
		}
	}
}

// Epoch returns how often the entries have changed. A cached answer or decision that depends on
// them is valid only in the epoch in which its work began.
func (l *List) Epoch() uint64 { return l.load().epoch }

// Changed returns a channel that is closed when the entries change next.
func (l *List) Changed() <-chan struct{} { return l.load().replaced }

// Entries returns the entries, in their order.
func (l *List) Entries() (all []Entry) {
	for _, e := range l.load().entries {
		all = append(all, e.Entry)
	}
	return all
}
