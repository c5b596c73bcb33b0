package edges

import (
	"path"
	"slices"
	"sync"
	"time"
)

const (
	maxJournal = 20_000 // maximum number of changes to remember
	maxChanged = 2000   // paths in the answer to a poll
)

// Journal remembers which modules have changed recently on this node. An edge asks for the changes
// of the last N milliseconds, so it can ask any node, and the clocks need not agree. The zero Journal
// records nothing until the first edge polls.
type Journal struct {
	mu      sync.Mutex // guards all fields
	since   time.Time  // all later changes are known
	changes []change   // the oldest first

	at    map[string]time.Time // the last change of a path
	below map[string]time.Time // the last change below a path
}

type change struct {
	path string
	at   time.Time
}

// Note records a change of a module's files or listing. With "", any module may have changed.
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
