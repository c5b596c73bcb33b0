package feed

import (
	"slices"
	"time"

	"modmirror/mirror/artifact"
)

// Claim is the progress that the node that follows the feed reports to its peers. Every entry before
// Since is committed in the cluster, or is in the retry list. That stays true, so a peer can save a
// claim and resume from it.
type Claim struct {
	Feed    string        `json:"feed"`
	Cluster string        `json:"cluster"`
	Since   time.Time     `json:"since"`
	Retries []FailedEntry `json:"owed,omitempty"`
}

const (
	maxClaimed     = 32               // limit of the retry list in one claim
	claimedReason  = 100              // limit of each reason in a claim, in bytes
	saveClaimEvery = 10 * time.Second // minimum interval between saves of a peer's claim
)

// Claim returns this node's progress, or nil if it does not follow. If more than maxClaimed
// entries wait for a retry, the claim ends before the first one that is left out.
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
		if first := retries[maxClaimed].At; first.Before(c.Since) { // a failed entry can lie beyond the cursor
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

// adopt advances s to the furthest matching claim, and reports whether s has changed.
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
