package feed

import (
	"fmt"
	"slices"
	"time"
)

// advanceCursor moves the cursor to the entry of p at index firstPending, the first entry that has
// not been copied yet. If that index is past the last entry, it moves the cursor past the page.
func (f *Follower) advanceCursor(p sourcePage, firstPending int) {
	f.mu.Lock()
	defer f.mu.Unlock()

	since, through := f.state.Since, f.state.Through
	if firstPending < len(p.entries) { // the page is partly copied
		since = p.entries[firstPending].Timestamp
		if firstPending > 0 {
			through = p.entries[firstPending-1].Timestamp
		}
	} else {
		since = p.nextSince(since)
		if p.through.After(through) {
			through = p.through
		} else if p.through.IsZero() && firstPending > 0 { // the source does not send HeaderThrough
			through = p.entries[firstPending-1].Timestamp
		}
	}

	f.dirty = f.dirty || !since.Equal(f.state.Since)
	f.state.Since, f.state.Through = since, through
	f.status.Through = through
	if p.behind >= 0 {
		f.status.Behind = p.behind + int64(len(p.entries)-firstPending)
	}
}

// rewindIfSourceChanged moves the cursor back if the mirror being followed (the source) has
// changed, and reports whether it did. The source has changed if it reports a different cluster id,
// or if the end of its feed has stayed behind the cursor for shrinkGrace. Stored versions are kept,
// and are not fetched again.
func (f *Follower) rewindIfSourceChanged(p sourcePage) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	s := &f.state
	if s.Feed == "" && p.clusterID != "" {
		s.Feed = p.clusterID
		f.dirty = true
	}

	// The cursor is normally one microsecond after the last entry that was read.
	lastRead := s.Since.Add(-time.Microsecond)
	hasShrunk := !p.through.IsZero() && !s.Since.IsZero() && p.through.Before(lastRead)

	switch {
	case p.clusterID == "" && s.Feed != "":
		return false, malformed("the source no longer sends a cluster id; before, it was %s", s.Feed)

	case p.clusterID != s.Feed: // a different cluster: start from the beginning
		s.Changed = fmt.Sprintf("since %s it is cluster %s, and was %s: it was restored, recovered or replaced",
			DisplayTime(time.Now()), p.clusterID, s.Feed)
		s.Feed = p.clusterID
		s.Since = time.Time{}
		s.Through = time.Time{}

	case !hasShrunk: // the normal case
		f.shrunkAt = time.Time{}
		f.status.FeedID = s.Feed
		return false, nil

	case f.shrunkAt.IsZero(): // the node that answered may only be lagging: start the grace period
		f.shrunkAt = time.Now()
		return false, nil
	case time.Since(f.shrunkAt) < shrinkGrace:
		return false, nil

	default: // the source has lost entries: resume at its new end
		s.Changed = fmt.Sprintf("since %s it ends at %s, and was read up to %s: it has lost entries",
			DisplayTime(f.shrunkAt), DisplayTime(p.through), DisplayTime(s.Since))
		s.Since = p.through.Add(time.Microsecond)
		s.Through = p.through
	}

	f.shrunkAt = time.Time{}
	f.dirty = true
	f.copyStateToStatus()
	f.log.Warn("the source of the feed has changed; its entries are read again",
		"source", f.config.Source.String(), "err", s.Changed, "since", DisplayTime(s.Since))
	return true, nil
}

// save writes the state to disk if it has changed. Unless force is set, it does so at most once per
// saveEvery.
func (f *Follower) save(force bool) {
	f.saveMu.Lock()
	defer f.saveMu.Unlock()

	f.mu.Lock()
	if !f.dirty || !force && time.Since(f.savedAt) < saveEvery {
		f.mu.Unlock()
		return
	}
	s := f.state
	s.Retries = slices.Clone(s.Retries)
	f.dirty = false
	f.savedAt = time.Now()
	f.mu.Unlock()

	if err := s.save(f.root); err != nil {
		f.log.Warn("cannot save the cursor of the feed", "file", StateName, "err", err)
		f.mu.Lock()
		f.dirty = true
		f.mu.Unlock()
	}
}
