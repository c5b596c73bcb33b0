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
	Siblings []peer.Member // excludes Relays[0]
	Relays   []peer.Member
	Far      []peer.Member
}

// neighbour is another member, as this node sees it.
type neighbour struct {
	peer.Member
	answers    bool // the member responded recently, or has not been polled yet
	takesBlobs bool // the member accepts blobs, as far as this node knows
	slow       bool // the member counts as slow; see [slowness]
}

// Neighbours is a snapshot of the other members.
type Neighbours struct {
	self   neighbour
	others []neighbour // sorted nearest first
}

// Neighbours returns a snapshot of the other members. The argument says whether this node currently
// accepts blobs.
func (m *Members) Neighbours(takes bool) Neighbours {
	others := m.neighbours()

	// After this zone reconnects, log entries can arrive before any status does. All other zones
	// would then still look unreachable, so no relay would be chosen and every node would pull the
	// same blobs. Avoid that by treating the leader as reachable.
	if lead, ok := m.Leader(); ok && lead.Zone != m.Zone {
		for i, o := range others {
			others[i].answers = o.answers || o.ID == lead.ID
		}
	}
	return Neighbours{neighbour{Member: m.self(), takesBlobs: takes}, others}
}

// Route returns the peers from which to pull the blob with the given digest.
func (n Neighbours) Route(d artifact.Digest) Route { return routeAmong(d, n.self, n.others) }

// neighbours returns the other members, the nearest first.
func (m *Members) neighbours() []neighbour {
	var out []neighbour
	for _, o := range m.Nearest() {
		seen, known := m.Seen(o.ID)
		status, _, heard := m.LastStatus(o.ID)
		out = append(out, neighbour{
			Member:     o,
			answers:    !known || seen.Healthy || !seen.Asked,
			takesBlobs: !heard || status.NoBlobs == "" && !status.Draining,
			slow:       heard && slowness(status, seen) != "",
		})
	}
	return out
}

// routeAmong implements [Neighbours.Route]. The other members must be sorted nearest first.
func routeAmong(d artifact.Digest, self neighbour, others []neighbour) (r Route) {
	var candidates []peer.Member // nodes that could pull the blob into this zone
	if self.takesBlobs {
		candidates = append(candidates, self.Member)
	}

	farReachable := false
	for _, m := range others {
		if m.Zone != self.Zone || !m.answers {
			r.Far = append(r.Far, m.Member)
			farReachable = farReachable || m.answers
			continue
		}

		r.Siblings = append(r.Siblings, m.Member)
		if m.takesBlobs {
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
