package feed

import (
	"slices"
	"time"

	"modmirror/mirror/base/printable"
)

// Claim is a progress report that the node reading the feed sends to its peers. Every entry before
// Since is either committed in the cluster or listed in Retries. Commits are permanent, so a peer
// can safely resume even from an old claim.
type Claim struct {
	Feed    string        `json:"feed"`
	Cluster string        `json:"cluster"`
	Since   time.Time     `json:"since"`
	Retries []FailedEntry `json:"owed,omitempty"`
}

const (
	maxClaimRetries = 32               // maximum number of failed entries in a [Claim]
	maxClaimReason  = 100              // error messages in a [Claim] are truncated to this many bytes
	saveClaimEvery  = 10 * time.Second // minimum interval between saves of the leader's progress
)

// Claim returns this node's progress, or nil if it is not following the feed. A claim lists at most
// maxClaimRetries failed entries. If there are more, Since is moved back to the first omitted one,
// so that a peer resuming from the claim does not skip it.
func (f *Follower) Claim() *Claim {
	f.mu.Lock()
	defer f.mu.Unlock()

	s := f.state
	if !f.leading || s.Feed == "" || s.Since.IsZero() {
		return nil
	}

	c := Claim{Feed: s.Feed, Cluster: s.Cluster, Since: s.Since}
	retries := slices.Clone(s.Retries)
	slices.SortFunc(retries, func(a, b FailedEntry) int { return a.At.Compare(b.At) })
	if len(retries) > maxClaimRetries {
		// Rewind Since to the first failed entry that is omitted. If that entry is ahead of the
		// cursor, leave Since alone, because moving it forward would skip other entries.
		if first := retries[maxClaimRetries].At; first.Before(c.Since) {
			c.Since = first
		}
		retries = retries[:maxClaimRetries]
	}

	for i := range retries {
		retries[i].Reason = printable.Truncate(retries[i].Reason, maxClaimReason)
	}
	c.Retries = retries
	return &c
}

// applyClaims advances the cursor to the furthest position that a peer has reported for the same
// feed and cluster, and adds the reported failures to the retry list. It reports whether the cursor
// moved.
func (s *state) applyClaims(claims []Claim) (moved bool) {
	for _, c := range claims {
		sameFeed := c.Feed != "" && (s.Feed == "" || c.Feed == s.Feed)
		if !sameFeed || c.Cluster != s.Cluster || !c.Since.After(s.Since) {
			continue
		}

		s.Feed, s.Since = c.Feed, c.Since
		moved = true
		for _, failed := range c.Retries {
			// This process has not tried the entry yet, so a retry is due at once.
			failed.retryAt = time.Time{}
			failed.inProgress = false
			failed.triesSinceStart = 0

			i := s.retryIndex(failed.module())
			if i < 0 {
				s.Retries = append(s.Retries, failed)
			} else if s.Retries[i].At.Before(failed.At) {
				s.Retries[i] = failed
			}
		}
	}
	return moved
}

// saveClaims saves the progress that the leader has reported, at most once per saveClaimEvery.
func (f *Follower) saveClaims() {
	if time.Since(f.savedAt) < saveClaimEvery {
		return
	}
	f.savedAt = time.Now()

	s, err := loadState(f.root, f.config.Source.String(), f.config.Cluster.ID())
	if err == nil && s.applyClaims(f.config.Cluster.Claims()) {
		err = s.save(f.root)
	}
	if err != nil {
		f.log.Debug("cannot save the leader's progress in the feed", "file", StateName, "err", err)
	}
}
