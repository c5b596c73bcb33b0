package cluster

import (
	"cmp"
	"slices"
	"strings"

	"modmirror/replicate/peer"
)

// Ranking describes where this node stands among the candidate owners of one key. See [Owners].
type Ranking struct {
	// Ahead lists the nodes to ask, in order, before this node contacts the upstream itself. The
	// first of them is the key's owner.
	Ahead []peer.Member
	// Eligible is true if this node is itself one of the candidates.
	Eligible bool
}

type candidate struct {
	peer.Member
	fetches    bool  // the node's upstream responds, and it accepts new artifacts
	lastResort bool  // the node is slow, or its upstream is not responding
	rejected   bool  // the peer has set [Status.Rejected]
	tier       int64 // candidates of a lower tier come first
}

// Owners chooses the owner of a key, such as a module version. Only the owner asks the upstream or
// the checksum database, so that the cluster sends each request once.
//
// The candidates are the reachable nodes that have upstream access and disk space, and are not
// shutting down. They are ordered by rendezvous hashing of the key. Nodes that are slow or whose
// upstream is not responding are used only if there are no others. If the owner fails, the next
// candidate is asked, until this node itself is next. A zone that is cut off therefore fetches on
// its own. An owner never forwards a request, so there are no loops.
//
// For a private module, only nodes that have an upstream configured for it are candidates. This
// matters while a configuration change is being rolled out, because a node that lacks the setting
// would treat the module as public.
//
// If the zones are close together, owners are chosen across all of them. If they are distant, the
// place of the owner decides how many round trips a client waits:
//
//   - Lists, lookups, .info and go.mod files have an owner in each zone ([Owners.Local]).
//   - A zip has one owner, in the leader's zone ([Owners.NearLeader]). For a slow one, see
//     [slowOwnerWait].
//   - A private module has one owner in any zone, so that its repository is cloned once and does
//     not move with the leadership.
type Owners struct {
	members    *Members
	checkSpeed func() error // returns an error if this node is slow

	fetches        func() bool                             // see [Config.Fetches]
	checkUpstream  func(pattern string) error              // see [Config.Silent]
	privatePattern func(modulePath string) string          // see [Config.Entry]; may be nil
	repository     func(pattern, modulePath string) string // see [Config.Repository]; may be nil
}

// Of ranks the nodes that could contact the upstream for key, such as a module version.
// All nodes get the same order.
func (o *Owners) Of(key string) Ranking { return o.ranking(key, nil) }

// HasDuty reports whether this node does the named background work for the cluster. A node that an
// upstream rejects ranks itself last. Its peers must do so too, because no request would tell them
// that the work is left undone.
func (o *Owners) HasDuty(name string) bool {
	self, others := o.candidates("")
	for i, c := range others {
		others[i].fetches = c.fetches && !c.rejected
	}
	return len(rank(name, self, others).Ahead) == 0
}

// Local is like [Owners.Of], but prefers this node's zone if the zones are distant.
func (o *Owners) Local(key string) Ranking { return o.preferZone(key, o.members.Zone) }

// NearLeader is like [Owners.Of], but prefers the leader's zone if the zones are distant. A request
// to that zone costs no extra time, because the proposal must travel there anyway. With an owner in
// each zone instead, several of them would send the same blob to one voter.
func (o *Owners) NearLeader(key string) Ranking {
	if lead, ok := o.members.Leader(); ok {
		return o.preferZone(key, lead.Zone)
	}
	return o.Local(key)
}

// preferZone puts the nodes of a zone first, if the zones are distant. Voters come before replicas,
// because their own copy counts towards the quorum and they learn of a commit sooner.
func (o *Owners) preferZone(key, zone string) Ranking {
	if !o.members.Distant() {
		return o.Of(key)
	}

	voters := o.members.voters()
	return o.ranking(key, func(m peer.Member) int64 { return 2*lastIf(m.Zone != zone) + lastIf(!voters[m.ID]) })
}

// inZone is like [Owners.Of], but ranks only the nodes of this zone.
func (o *Owners) inZone(key string) Ranking {
	_, pattern := o.moduleOf(key)
	self, others := o.candidates(pattern)
	return rank(key, self, slices.DeleteFunc(others, func(c candidate) bool { return c.Zone != self.Zone }))
}

// isFromGit reports whether key names a private module that its owner builds from a clone.
func (o *Owners) isFromGit(key string) bool {
	modulePath, pattern := o.moduleOf(key)
	return pattern != "" && o.repository != nil && o.repository(pattern, modulePath) != ""
}

// moduleOf returns the module path in key, and the pattern that makes it private, if any.
func (o *Owners) moduleOf(key string) (modulePath, pattern string) {
	modulePath, _, _ = strings.Cut(key, "@")
	if o.privatePattern == nil {
		return modulePath, ""
	}
	return modulePath, o.privatePattern(modulePath)
}

// ranking orders the candidates for key. If tierOf is not nil and the module is public, it
// takes precedence over the hash.
func (o *Owners) ranking(key string, tierOf func(peer.Member) int64) Ranking {
	modulePath, pattern := o.moduleOf(key)
	if pattern != "" && o.repository != nil {
		// Give all modules of a repository the same owner, so that only one node has to clone it.
		key = cmp.Or(o.repository(pattern, modulePath), key)
	}

	self, others := o.candidates(pattern)
	if tierOf != nil && pattern == "" {
		self.tier = tierOf(self.Member)
		for i, c := range others {
			others[i].tier = tierOf(c.Member)
		}
	}
	return rank(key, self, others)
}

// candidates returns this node and its reachable peers. The pattern selects a private source, or the
// public upstream if it is empty.
func (o *Owners) candidates(pattern string) (self candidate, others []candidate) {
	fetches := o.fetches()
	degraded := o.checkSpeed() != nil || o.checkUpstream(pattern) != nil
	self = candidate{
		Member:     o.members.self(),
		fetches:    fetches && !degraded,
		lastResort: fetches && degraded,
	}

	for _, m := range o.members.Others() {
		if s, entry, ok := o.members.LastStatus(m.ID); ok && entry.Healthy && !s.Draining {
			normally, lastResort := s.fetches(pattern)
			others = append(others, candidate{
				Member:     m,
				fetches:    normally && slowReason(s, entry) == "",
				lastResort: lastResort,
				rejected:   s.Rejected,
			})
		}
	}
	return self, others
}

// rank orders the candidates for [Owners.Of]. The caller must pass only reachable nodes.
func rank(key string, self candidate, others []candidate) Ranking {
	var fetchers, lastResorts []peer.Member
	tiers := make(map[string]int64)
	for _, c := range append([]candidate{self}, others...) {
		tiers[c.ID] = c.tier
		switch {
		case c.fetches:
			fetchers = append(fetchers, c.Member)
		case c.lastResort:
			lastResorts = append(lastResorts, c.Member)
		}
	}
	if len(fetchers) == 0 { // no healthy candidate, so fall back to the degraded ones
		fetchers = lastResorts
	}

	order := peer.Owner(key, fetchers)
	slices.SortStableFunc(order, func(a, b peer.Member) int { return cmp.Compare(tiers[a.ID], tiers[b.ID]) })
	if i := slices.IndexFunc(order, func(m peer.Member) bool { return m.ID == self.ID }); i >= 0 {
		return Ranking{Ahead: order[:i], Eligible: true}
	}
	return Ranking{Ahead: order}
}
