package history

import (
	"maps"
	"slices"
)

// forgetWiped drops each history that has no changes of its own, once nodes of this cluster have all
// its addresses. That is no decision against it: pods reuse addresses, and a machine that was not
// seen may have later changes. So the history counts again as soon as one of its nodes responds.
func (f *Facts) forgetWiped() {
	for _, s := range f.Seen.Peers {
		if !f.isWiped(s) {
			continue
		}

		wiped := map[string]string{}
		maps.Copy(wiped, f.Wiped)
		for _, n := range s.Nodes {
			wiped[n.Address] = s.Cluster
		}

		f.Wiped = wiped
		f.Seen.Peers = slices.DeleteFunc(slices.Clone(f.Seen.Peers), func(o Sighting) bool { return o.Cluster == s.Cluster })
	}
}

func (f Facts) isWiped(s Sighting) bool {
	isInBucket := f.Seen.Bucket != nil && f.Seen.Bucket.Cluster == s.Cluster
	if isInBucket || f.hasEnded(s) { // these end by a decision
		return false
	}

	mayRun := func(n Node) bool {
		_, isTaken := f.Occupants[n.Address]
		return !isTaken && n.Address != f.Address && f.Wiped[n.Address] != s.Cluster
	}
	return !slices.ContainsFunc(s.Nodes, mayRun) && s.addsNothingTo(f.Self)
}

// addsNothingTo reports whether s is known to have no changes that self lacks.
func (s Sighting) addsNothingTo(self State) bool {
	// Changes omits the revocation of a token that self has yet to get, as a new node has.
	for hash := range s.Revoked {
		if !self.Revoked[hash] {
			return false
		}
	}

	c := s.Changes(self)
	return !s.hidesRevocationsFrom(self) && c.Rules.Count()+len(c.Tokens)+len(c.Uploads) == 0
}
