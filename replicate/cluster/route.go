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
// A blob should enter a zone once. So rendezvous hashing of its digest orders the zone's reachable
// nodes that accept blobs, and the first is the relay. If it fails, the next takes over. Relays
// has the nodes that precede this one. It is empty if no node of another zone is reachable.
//
// If two nodes disagree on the order, both pull from another zone. Neither waits for the other.
type Route struct {
	Siblings []peer.Member // does not include the first relay
	Relays   []peer.Member
	Far      []peer.Member
}

// neighbour is another member, as this node sees it.
type neighbour struct {
	peer.Member
	answers    bool // it answered recently, or has not been asked since this node's boot
	takesBlobs bool // it accepts blobs, as far as this node knows
	slow       bool // see slowness
}

// Neighbours is a snapshot of the other members.
type Neighbours struct {
	self   neighbour
	others []neighbour // the nearest first
}

// Neighbours returns the other members. takes says whether this node accepts blobs.
func (m *Members) Neighbours(takes bool) Neighbours {
	others := m.neighbours()

	// When a zone is reconnected, the log can arrive before any status. Count the leader as
	// reachable, or there would be no relays, and every node would pull the same blobs.
	if lead, ok := m.Leader(); ok && lead.Zone != m.Zone {
		for i, o := range others {
			others[i].answers = o.answers || o.ID == lead.ID
		}
	}
	return Neighbours{neighbour{Member: m.self(), takesBlobs: takes}, others}
}

// Route returns the route of a blob.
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

// routeAmong implements [Neighbours.Route]. others must be sorted, the nearest first.
func routeAmong(d artifact.Digest, self neighbour, others []neighbour) (r Route) {
	var candidates []peer.Member // the nodes that can be a relay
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
