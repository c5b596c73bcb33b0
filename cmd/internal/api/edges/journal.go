package edges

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
// of the last N milliseconds, so it can ask any node, and the clocks need not agree. The zero Journal
// records nothing until the first edge polls.
type Journal struct {
	mu sync.Mutex // guards all fields
	// since is the time after which the journal is complete. Earlier changes may be missing.
	since   time.Time
	changes []change // the oldest first

	// at maps a module path to the time of its most recent change.
	at map[string]time.Time
	// below maps a path to the time of the most recent change to any module nested under it.
	below map[string]time.Time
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
		j.keep(time.Now(), nil)
		return
	case len(j.changes) == maxJournal:
		j.keep(j.changes[maxJournal/2].at, j.changes[maxJournal/2:])
	}
	j.add(change{modulePath, time.Now()})
}

func (j *Journal) start() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.keep(time.Now(), nil)
}

// keep replaces the contents of the journal with the given changes. The caller holds mu.
func (j *Journal) keep(since time.Time, changes []change) {
	j.since, j.changes, j.at, j.below = since, nil, map[string]time.Time{}, map[string]time.Time{}
	for _, c := range changes {
		j.add(c)
	}
}

func (j *Journal) add(c change) {
	j.changes, j.at[c.path] = append(j.changes, c), c.at
	for p := path.Dir(c.path); len(p) > 1; p = path.Dir(p) {
		j.below[p] = c.at
	}
}

// after returns the paths that have changed since a time. ok is false if they are unknown or too many.
func (j *Journal) after(t time.Time) (paths []string, ok bool) {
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
		case j.at[c.path].Equal(c.at):
			paths = append(paths, c.path)
		}
	}
	return paths, true
}

func (j *Journal) covers(t time.Time) bool { return !j.since.IsZero() && t.After(j.since) }

// isQuiet reports whether the module, its parent paths and the modules nested in it are all known
// to be unchanged since the given time.
func (j *Journal) isQuiet(modulePath string, since time.Time) bool {
	j.mu.Lock()
	defer j.mu.Unlock()

	for p := modulePath; len(p) > 1; p = path.Dir(p) {
		if !j.at[p].Before(since) {
			return false
		}
	}
	return j.covers(since) && j.below[modulePath].Before(since)
}
