package centre

import (
	"path"
	"slices"
	"sync"
	"time"
)

const (
	maxJournal = 20_000 // maximum number of changes to remember
	maxChanged = 2000   // maximum number of module paths in a poll response
)

// Journal remembers which modules have changed recently on this node. An edge asks for the changes
// of the last N milliseconds, so it can ask any node, and the clocks need not agree. The zero
// Journal records nothing until the first edge polls.
type Journal struct {
	mu sync.Mutex // guards all fields
	// since is the time after which the journal is complete. Earlier changes may be missing.
	since   time.Time
	changes []change // the oldest first

	// lastChange maps a module path to the time of its most recent change.
	lastChange map[string]time.Time
	// lastNestedChange maps a path to the time of the most recent change to any module nested under
	// it.
	lastNestedChange map[string]time.Time
}

type change struct {
	path string
	at   time.Time
}

// Note records that a module's files or version list have changed. An empty path means that any
// module may have changed.
func (j *Journal) Note(modulePath string) {
	j.mu.Lock()
	defer j.mu.Unlock()

	switch {
	case j.since.IsZero():
		return
	case modulePath == "":
		j.reset(time.Now(), nil)
		return
	case len(j.changes) == maxJournal:
		// The journal is full, so discard the older half.
		j.reset(j.changes[maxJournal/2].at, j.changes[maxJournal/2:])
	}
	j.add(change{path: modulePath, at: time.Now()})
}

// start empties the journal and enables recording.
func (j *Journal) start() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.reset(time.Now(), nil)
}

// reset replaces the contents of the journal with the given changes. The caller holds mu.
func (j *Journal) reset(since time.Time, changes []change) {
	j.since = since
	j.changes = nil
	j.lastChange = map[string]time.Time{}
	j.lastNestedChange = map[string]time.Time{}
	for _, c := range changes {
		j.add(c)
	}
}

func (j *Journal) add(c change) {
	j.changes = append(j.changes, c)
	j.lastChange[c.path] = c.at
	for p := path.Dir(c.path); len(p) > 1; p = path.Dir(p) {
		j.lastNestedChange[p] = c.at
	}
}

// changedSince returns the module paths that have changed since t. If the journal does not reach
// back to t, or the list would exceed maxChanged, ok is false.
func (j *Journal) changedSince(t time.Time) (paths []string, ok bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.covers(t) {
		return nil, false
	}

	for _, c := range slices.Backward(j.changes) {
		switch {
		case c.at.Before(t):
			return paths, true
		case len(paths) == maxChanged:
			return nil, false
		case j.lastChange[c.path].Equal(c.at):
			// List each path only once, at its most recent change.
			paths = append(paths, c.path)
		}
	}
	return paths, true
}

// covers reports whether the journal contains every change since t. The caller holds mu.
func (j *Journal) covers(t time.Time) bool { return !j.since.IsZero() && t.After(j.since) }

// isUnchanged reports whether the module, its parent paths and the modules nested in it are all
// known to be unchanged since the given time.
func (j *Journal) isUnchanged(modulePath string, since time.Time) bool {
	j.mu.Lock()
	defer j.mu.Unlock()

	for p := modulePath; len(p) > 1; p = path.Dir(p) {
		if !j.lastChange[p].Before(since) {
			return false
		}
	}
	return j.covers(since) && j.lastNestedChange[modulePath].Before(since)
}
