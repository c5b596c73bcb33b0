package feed

import (
	"cmp"
	"slices"
	"time"

	"modmirror/mirror/base/printable"
)

// States of a follower.
const (
	StateWaiting   = "another node follows"
	StateFollowing = "following"
	StateFailing   = "failing"
)

// Status is the progress of a follower. Entries and Skipped count from the start of the process.
type Status struct {
	Source string `json:"source"`
	FeedID string `json:"feed"`            // the source's cluster id; "" if it sends none
	State  string `json:"state"`           // one of the State constants, or why the follower waits
	Error  string `json:"error,omitempty"` // the last error, if State is StateFailing
	// Through is the time up to which all of the source's entries have been copied, except for
	// those that failed.
	Through time.Time `json:"through,omitzero"`
	// Behind is the number of changes at the source that remain to be copied, or -1 if that is
	// unknown.
	Behind   int64     `json:"behind"`
	LastRead time.Time `json:"lastRead,omitzero"` // when the source last answered
	Entries  int       `json:"entries"`           // number of feed entries processed
	Skipped  int       `json:"skipped"`           // entries that the target's rules exclude
	Refused  int       `json:"refused"`           // versions that failed a check, or are no longer retried
	Failed   int       `json:"failed"`            // versions that could not be fetched
	// Retries lists up to maxShown versions that could not be copied. Those with permanent errors
	// come first.
	Retries []FailedEntry `json:"owed,omitempty"`
	// Changed describes the last change at the source, such as a restore, that forced the follower
	// to reread part or all of the feed.
	Changed string `json:"changed,omitempty"`

	// Rechecking is set while the feed needs to be reread because the rules may have changed. Until
	// that is done, versions older than Through may be missing, and Behind is at least 1.
	Rechecking bool      `json:"rechecking,omitempty"`
	Rechecked  time.Time `json:"rechecked,omitzero"` // when the last recheck of the whole feed ended
}

const maxShown = 20

// Status returns the follower's progress.
func (f *Follower) Status() Status {
	f.mu.Lock()
	defer f.mu.Unlock()

	s := f.status
	s.Rechecking = f.recheck.pending()
	if s.Rechecking {
		s.Behind = max(s.Behind, 1)
	}
	if err := f.recheck.err; err != nil && s.State == StateFollowing {
		s.State, s.Error = StateFailing, err.Error()
	}

	s.Refused = f.state.GivenUp
	for _, failed := range f.state.Retries {
		if failed.Refused {
			s.Refused++
		} else {
			s.Failed++
		}
	}

	s.Retries = slices.Clone(f.state.Retries)
	slices.SortStableFunc(s.Retries, func(a, b FailedEntry) int {
		return cmp.Compare(boolToInt(b.Refused), boolToInt(a.Refused))
	})
	s.Retries = s.Retries[:min(len(s.Retries), maxShown)]
	s.Error = printable.Truncate(s.Error, maxReason)
	return s
}

// updateStatus calls change with f.mu held, so change may also modify the other guarded fields of
// f.
func (f *Follower) updateStatus(change func(*Status)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.status)
}

// copyStateToStatus updates the fields of f.status that duplicate fields of f.state. The caller
// must hold mu.
func (f *Follower) copyStateToStatus() {
	f.status.FeedID = f.state.Feed
	f.status.Through = f.state.Through
	f.status.Changed = f.state.Changed
}

func (f *Follower) isFailing() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failing || f.recheck.err != nil
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// logProgress logs the status. Unless force is set, it does so only after new entries, and at most
// once per logEvery.
func (f *Follower) logProgress(force bool) {
	f.mu.Lock()
	entries := f.status.Entries
	if !force && (entries == f.loggedEntries || time.Since(f.loggedAt) < logEvery) {
		f.mu.Unlock()
		return
	}
	f.loggedAt, f.loggedEntries = time.Now(), entries
	f.mu.Unlock()

	s := f.Status()
	f.log.Info("followed a feed",
		"source", s.Source, "through", DisplayTime(s.Through), "behind", s.Behind,
		"entries", s.Entries, "refused", s.Refused, "failed", s.Failed)
}
