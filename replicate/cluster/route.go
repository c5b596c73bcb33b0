package cluster

import (
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// Route lists the peers from which this node pulls a missing blob, in three steps:
//
//  1. Siblings are the reachable nodes of its zone. Each is asked for the blob.
//  2. Relays are in its zone too. Each is asked to pull the blob into the zone (POST /v1/relay).
//  3. Far nodes are all others, in the order of [Members.Nearest]. Each is asked for the blob.
//
// Each blob should enter a zone only once, through one node called its relay. The zone's reachable
// nodes that accept blobs are ordered by rendezvous hashing of the blob's digest. The first is the
// relay, and if it fails the next takes over. Relays lists the nodes that rank ahead of this one.
// It is empty if no node in another zone is reachable.
//
// If two nodes disagree on the order, both pull from another zone. Neither waits for the other.
type Route struct {
	Siblings []peer.Member // excludes Relays[0], which is asked in the next step anyway
	Relays   []peer.Member
	Far      []peer.Member
}

// neighbour is another member, as this node sees it.
type neighbour struct {
	peer.Member
	reachable    bool // the member responded recently, or has not been polled yet
	acceptsBlobs bool // the member accepts blobs, as far as this node knows
	slow         bool // the member counts as slow; see [slowReason]
}

// Neighbours is a snapshot of the other members.
type Neighbours struct {
	self   neighbour
	others []neighbour // sorted nearest first
}

// Neighbours returns a snapshot of the other members. The argument says whether this node currently
// accepts blobs.
func (m *Members) Neighbours(acceptsBlobs bool) Neighbours {
	others := m.neighbours()

	// After a network partition, Raft can deliver new log entries before any status poll has
	// succeeded. All other zones would then still look unreachable, so no relay would be chosen,
	// and every node in this zone would pull the same blobs from outside. Avoid that by treating
	// the leader as reachable.
	if lead, ok := m.Leader(); ok && lead.Zone != m.Zone {
		for i, o := range others {
			others[i].reachable = o.reachable || o.ID == lead.ID
		}
	}
	return Neighbours{self: neighbour{Member: m.self(), acceptsBlobs: acceptsBlobs}, others: others}
}

// Route returns the peers from which to pull the blob with the given digest.
func (n Neighbours) Route(d artifact.Digest) Route { return routeAmong(d, n.self, n.others) }

// neighbours returns the other members, the nearest first.
func (m *Members) neighbours() []neighbour {
	var out []neighbour
	for _, o := range m.Nearest() {
		seen, known := m.Seen(o.ID)
		status, _, hasStatus := m.LastStatus(o.ID)
		out = append(out, neighbour{
			Member:       o,
			reachable:    !known || seen.Healthy || !seen.Asked,
			acceptsBlobs: !hasStatus || status.NoBlobs == "" && !status.Draining,
			slow:         hasStatus && slowReason(status, seen) != "",
		})
	}
	return out
}

// routeAmong implements [Neighbours.Route]. The other members must be sorted nearest first.
func routeAmong(d artifact.Digest, self neighbour, others []neighbour) (r Route) {
	var candidates []peer.Member // nodes that could pull the blob into this zone
	if self.acceptsBlobs {
		candidates = append(candidates, self.Member)
	}

	farReachable := false
	for _, m := range others {
		if m.Zone != self.Zone || !m.reachable {
			r.Far = append(r.Far, m.Member)
			farReachable = farReachable || m.reachable
			continue
		}

		r.Siblings = append(r.Siblings, m.Member)
		if m.acceptsBlobs {
			candidates = append(candidates, m.Member)
		}
	}
	if !farReachable {
		return r
	}

	for _, m := range peer.Owner(d.String(), candidates) {
		if m.ID == self.ID {
			break
		}
		r.Relays = append(r.Relays, m)
	}
	if len(r.Relays) > 0 {
		r.Siblings = slices.DeleteFunc(r.Siblings, func(m peer.Member) bool { return m.ID == r.Relays[0].ID })
	}
	return r
}
