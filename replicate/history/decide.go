package history

import (
	"cmp"
	"slices"
)

// Verdict says what a node must do about the histories that it has seen.
type Verdict struct {
	Rivals []Rival // the second histories; each is a critical problem

	// Outdated means that the node is not ready, and serves nothing that depends on rules.
	Outdated bool
	// Behind means that the bucket has versions that this cluster has lost. Their blobs are no garbage.
	Behind bool
	// MustNotSign means that another history with this cluster's id may have signed other records.
	MustNotSign bool

	Refuse Restrictions // to enforce without a commit; a policy cannot be enforced that way
	// Pinned holds the sums of the uploads that only a second history has, by path@version. Clients
	// may have them, so they must not be denied, and only the same content may be published.
	Pinned map[string]string
	Ended  []string // the clusters against which the leader must commit a decision
}

// Rival is a second history on which the operator has not decided.
type Rival struct {
	Cluster string `json:"cluster"`
	Nodes   []Node `json:"nodes,omitempty"`
	// Members are the names of this cluster's members whose machines run it.
	Members    []string `json:"members,omitempty"`
	Incomplete bool     `json:"incomplete,omitempty"` // some of its revocations may be unknown

	Theirs Changes `json:"theirs"` // are lost if the operator keeps this cluster
	Ours   Changes `json:"ours"`   // are lost if the operator keeps the other

	// KeepOurs is true if the remedy begins with the choice for this cluster.
	KeepOurs bool `json:"-"`
	// Cause and Remedy name no module.
	Cause  string `json:"-"`
	Remedy string `json:"-"`
}

// Decide applies the promises of this package to the facts.
func Decide(f Facts) Verdict {
	v := Verdict{Outdated: f.Refused && !f.Draining, Pinned: map[string]string{}}
	for _, s := range f.Seen.histories() {
		if f.Self.IsTest && !s.isInBucket() { // a test is meant to run beside production
			continue
		}
		if f.hasEnded(s) {
			v.Ended = append(v.Ended, s.Cluster)
			continue
		}

		r := f.rival(s)
		v.Rivals = append(v.Rivals, r)
		v.Outdated = v.Outdated || f.Self.NoQuorum
		v.Refuse.Tokens = append(v.Refuse.Tokens, r.Theirs.Rules.Tokens...)
		v.Refuse.Removals = append(v.Refuse.Removals, r.Theirs.Rules.Removals...)
		v.Refuse.Blocks = append(v.Refuse.Blocks, r.Theirs.Rules.Blocks...)
		for _, version := range r.Theirs.Uploads {
			v.Pinned[version] = cmp.Or(v.Pinned[version], s.Uploads[version])
		}

		if s.cameFirst(f.Self) {
			v.Behind = s.Prefix.Versions > 0 || s.Prefix.Unreadable
			v.MustNotSign = s.Cluster == f.Self.Cluster
		}
	}
	return v
}

// hasEnded reports whether the operator has given up a history on its own machines.
func (f Facts) hasEnded(s Sighting) bool {
	mayRun := func(n Node) bool { return !f.hasRejoined(s, n) }
	return !s.isInBucket() && (s.IsTest || !slices.ContainsFunc(s.Nodes, mayRun))
}

// hasRejoined reports whether a machine of s has been reset, and is now a node of this cluster. Its
// address alone does not show that, because machines and pods reuse addresses.
func (f Facts) hasRejoined(s Sighting, n Node) bool {
	resetFrom, ok := f.Occupants[n.Address]
	return ok && resetFrom == s.Cluster
}

func (f Facts) rival(s Sighting) Rival {
	r := Rival{Cluster: s.Cluster, Incomplete: s.hidesRevocationsFrom(f.Self), Theirs: s.Changes(f.Self)}
	if s.Index > 0 { // otherwise nothing is known of it
		r.Ours = Lacks(s.State, f.Self)
	}

	for _, n := range s.Nodes {
		if f.hasRejoined(s, n) {
			continue
		}
		r.Nodes = append(r.Nodes, n)

		if _, isTaken := f.Occupants[n.Address]; isTaken {
			s.NoQuorum = true // its disks may be gone, so it must run before any node is reset for it
		} else if i := slices.IndexFunc(f.Others, func(m Node) bool { return m.Address == n.Address }); i >= 0 {
			r.Members = append(r.Members, f.Others[i].Name)
		}
	}

	r.KeepOurs = f.prefersOurs(s, r)
	r.Cause, r.Remedy = f.cause(s, r), f.remedy(s, r)
	return r
}

// prefersOurs reports whether the choice for this cluster loses least.
func (f Facts) prefersOurs(s Sighting, r Rival) bool {
	isStranded := s.NoQuorum && !s.isInBucket()                  // no node can join it
	isClone := s.Prefix.Displaced && s.Cluster == f.Self.Cluster // it wrote beside this cluster
	mayBeDrill := s.DescendsFrom(f.Self) && !s.isInBucket() && len(r.Members) == 0

	switch {
	case len(r.Ours.Uploads) != len(r.Theirs.Uploads): // all other changes can be repeated
		return len(r.Ours.Uploads) > len(r.Theirs.Uploads)
	case isStranded, mayBeDrill, !f.Self.NoQuorum && (!s.isInBucket() || isClone):
		return true
	case s.Prefix.Running:
		return false
	}

	ours := r.Ours.Rules
	if s.cameFirst(f.Self) {
		ours = ours.madeAfter(s.Prefix.Moment)
	}

	// A lost restriction is unsafe, and a lost token or version is not.
	order := cmp.Or(ours.Count()-r.Theirs.Rules.Count(), -len(r.Theirs.Tokens)-s.Prefix.Versions)
	return order > 0 || order == 0 && !f.Self.NoQuorum
}
