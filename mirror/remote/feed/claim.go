package feed

import (
	"slices"
	"time"

	"modmirror/mirror/artifact"
)

// Claim is a progress report from the node that follows the feed to its peers. Every entry before
// Since is either committed in the cluster or in the retry list. A claim never becomes false, so a
// peer can save it and resume from it later.
type Claim struct {
	Feed    string        `json:"feed"`
	Cluster string        `json:"cluster"`
	Since   time.Time     `json:"since"`
	Retries []FailedEntry `json:"owed,omitempty"`
}

const (
	maxClaimed     = 32               // maximum number of failed entries in a [Claim]
	claimedReason  = 100              // error messages in a [Claim] are truncated to this many bytes
	saveClaimEvery = 10 * time.Second // minimum interval between saves of the leader's progress
)

// Claim returns this node's progress, or nil if it is not following the feed. A claim lists at most
// maxClaimed failed entries. If there are more, Since is moved back to the first omitted one, so
// that a peer resuming from the claim does not skip it.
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
	if len(retries) > maxClaimed {
		// Rewind Since to the first failed entry that is omitted. If that entry is ahead of the
		// cursor, leave Since alone, because moving it forward would skip other entries.
		if first := retries[maxClaimed].At; first.Before(c.Since) {
			c.Since = first
		}
		retries = retries[:maxClaimed]
	}

	for i := range retries {
		retries[i].Reason = artifact.Truncate(retries[i].Reason, claimedReason)
	}
	c.Retries = retries
	return &c
}

// adopt advances the cursor to the furthest position that a peer has reported for the same feed and
// cluster, and adds the reported failures to the retry list. It reports whether the cursor moved.
func (s *state) adopt(claims []Claim) (further bool) {
	for _, c := range claims {
		sameFeed := c.Feed != "" && (s.Feed == "" || c.Feed == s.Feed)
		if !sameFeed || c.Cluster != s.Cluster || !c.Since.After(s.Since) {
			continue
		}

		s.Feed, s.Since = c.Feed, c.Since
		further = true
		for _, o := range c.Retries {
			o.next, o.trying, o.processTries = time.Time{}, false, 0
			i := s.retryIndex(o.module())
			if i < 0 {
				s.Retries = append(s.Retries, o)
			} else if s.Retries[i].At.Before(o.At) {
				s.Retries[i] = o
			}
		}
	}
	return further
}

// saveClaims saves the progress that the leader has reported, at most once per saveClaimEvery.
func (f *Follower) saveClaims() {
	if time.Since(f.saved) < saveClaimEvery {
		return
	}
	f.saved = time.Now()

	s, err := loadState(f.root, f.config.Source.String(), f.config.Cluster.ID())
	if err == nil && s.adopt(f.config.Cluster.Claims()) {
		err = s.save(f.root)
	}
	if err != nil {
		f.log.Debug("cannot save the leader's progress in the feed", "file", StateName, "err", err)
	}
}
