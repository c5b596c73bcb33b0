package cluster

import (
	"cmp"
	"slices"
	"strings"

	"modmirror/replicate/peer"
)

// Ranking is this node's position among the candidates for the ownership of one key.
type Ranking struct {
	Ahead    []peer.Member // the nodes to ask before this one, in order; the first is the owner
	Eligible bool          // this node is a candidate too
}

type candidate struct {
	peer.Member
	fetches    bool // its upstream answers, and it accepts new artifacts
	lastResort bool // it is slow, or its upstream is silent
}

// Owners chooses the owner of a key, such as a module version. Only the owner asks the upstream or
// the checksum database, so that the cluster sends each request once.
//
// The candidates are the reachable nodes that have upstream access and disk space, and are not
// shutting down. Rendezvous hashing of the key orders them. Nodes that are slow or whose upstream
// is silent count only if there are no others. If the owner fails, the next candidate is asked, up
// to this node itself. So a zone that is cut off fetches on its own. An owner never forwards a
// request, so there are no loops.
//
// For a private module, only nodes with an upstream for its entry are candidates. While an
// operator changes the entries, a node without the entry would treat the module as public.
//
// An owner in another zone costs one small request between zones per node and key. With one owner
// per zone, every zone would fetch everything, and nodes would disagree on lists for a while.
type Owners struct {
	members *Members
	slow    func() error

	// See [Config]. entry and repository may be nil.
	fetches    func() bool
	silent     func(entry string) error
	entry      func(modulePath string) string
	repository func(entry, modulePath string) string
}

// Of returns the ranking for key.
func (t *Owners) Of(key string) Ranking {
	private := ""
	if t.entry != nil {
		modulePath, _, _ := strings.Cut(key, "@")
		private = t.entry(modulePath)
		if private != "" && t.repository != nil {
			key = cmp.Or(t.repository(private, modulePath), key) // one node keeps the clone for all its modules
		}
	}

	fetches := t.fetches()
	degraded := t.slow() != nil || t.silent(private) != nil
	self := candidate{t.members.self(), fetches && !degraded, fetches && degraded}

	var others []candidate
	for _, m := range t.members.Others() {
		if s, entry, ok := t.members.LastStatus(m.ID); ok && entry.Healthy && !s.Draining {
			normally, lastResort := s.fetches(private)
			others = append(others, candidate{m, normally && slowness(s, entry) == "", lastResort})
		}
	}
	return rank(key, self, others)
}

// rank implements [Owners.Of]. others must be reachable.
func rank(key string, self candidate, others []candidate) Ranking {
	var fetchers, lastResorts []peer.Member
	for _, c := range append([]candidate{self}, others...) {
		switch {
		case c.fetches:
			fetchers = append(fetchers, c.Member)
		case c.lastResort:
			lastResorts = append(lastResorts, c.Member)
		}
	}
	if len(fetchers) == 0 { // there is no better node
		fetchers = lastResorts
	}

	order := peer.Owner(key, fetchers)
	if i := slices.IndexFunc(order, func(m peer.Member) bool { return m.ID == self.ID }); i >= 0 {
		return Ranking{order[:i], true}
	}
	return Ranking{order, false}
}
