package feed

import (
	"slices"
	"time"

	"modmirror/mirror/artifact"
)

// Claim is the progress that the following node reports to its peers. Every entry before Since is
// committed in the cluster, or owed (it failed and will be retried). That stays true, so a peer can
// save a claim and resume from it.
type Claim struct {
	Feed    string    `json:"feed"`
	Cluster string    `json:"cluster"`
	Since   time.Time `json:"since"`
	Owed    []Owed    `json:"owed,omitempty"`
}

const (
	maxClaimed     = 32               // owed versions in one claim
	claimedReason  = 100              // bytes
	saveClaimEvery = 10 * time.Second // minimum interval between saves of a peer's claim
)

// Claim returns this node's progress, or nil if it does not follow. If more than maxClaimed
// versions are owed, the claim ends before the first one that is left out.
func (f *Follower) Claim() *Claim {
	f.mu.Lock()
	defer f.mu.Unlock()

	s := f.state
	if !f.leading || s.Feed == "" || s.Since.IsZero() {
		return nil
	}

	c := Claim{Feed: s.Feed, Cluster: s.Cluster, Since: s.Since}
	owed := slices.Clone(s.Owed)
	slices.SortFunc(owed, func(a, b Owed) int { return a.At.Compare(b.At) })
	if len(owed) > maxClaimed {
		if first := owed[maxClaimed].At; first.Before(c.Since) { // an owed entry can lie beyond the cursor
			c.Since = first
		}
		owed = owed[:maxClaimed]
	}
	for i := range owed {
		owed[i].Reason = artifact.Truncate(owed[i].Reason, claimedReason)
	}
	c.Owed = owed
	return &c
}

// adopt advances s to the furthest matching claim, and reports whether s has changed.
func (s *state) adopt(claims []Claim) (further bool) {
	for _, c := range claims {
		if c.Feed == "" || c.Cluster != s.Cluster || s.Feed != "" && c.Feed != s.Feed || !c.Since.After(s.Since) {
			continue
		}
		s.Feed, s.Since, further = c.Feed, c.Since, true
		for _, o := range c.Owed {
			o.next, o.trying, o.processTries = time.Time{}, false, 0
			i := s.indexOwed(o.module())
			if i < 0 {
				s.Owed = append(s.Owed, o)
			} else if s.Owed[i].At.Before(o.At) {
				s.Owed[i] = o
			}
		}
	}
	return further
}

// saveClaims saves the progress of the following node, at most once per saveClaimEvery.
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
