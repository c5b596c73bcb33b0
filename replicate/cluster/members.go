package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/peer"
)

// Members tracks the cluster's members: their zones, round-trip times and latest statuses, and
// which of them is the leader.
//
// Members is created before the catalog is open, because Raft needs it during startup. Until
// [Members.Open] is called, it reports no members.
type Members struct {
	Zone  string // this node's zone; constant after the first method call
	Clock Clock

	nodes       atomic.Pointer[Nodes]
	table       atomic.Pointer[Table]
	pinnedUntil atomic.Pointer[time.Time] // when an operator's choice of leader expires; may be nil

	failover atomic.Pointer[chan struct{}] // see [Members.nextFailover]
}

// Nodes lists the registered nodes with their Raft roles. See [replicate.NodeTable].
type Nodes interface {
	ID() string // returns the ID of this node
	Peers(ctx context.Context) ([]catalog.Peer, error)
}

// Table holds the latest status of each other member. A *[peer.Table] implements it, and must be
// configured to decode statuses with [ParseStatus].
type Table interface {
	Get(id string) (peer.Seen, bool)
	All() []peer.Seen
	Missed(id string, err error)
}

// Open supplies the table of registered nodes. Until it is called, m reports no members.
func (m *Members) Open(n Nodes) { m.nodes.Store(&n) }

func (m *Members) setTable(t Table) { m.table.Store(&t) }

// self returns this node. Its ID is empty before Open.
func (m *Members) self() peer.Member {
	if n := m.nodes.Load(); n != nil {
		return peer.Member{ID: (*n).ID(), Zone: m.Zone}
	}
	return peer.Member{Zone: m.Zone}
}

// peers returns the rows of the node table. It returns nil before Open, or if the catalog cannot be
// read.
func (m *Members) peers() []catalog.Peer {
	n := m.nodes.Load()
	if n == nil {
		return nil
	}
	all, err := (*n).Peers(context.Background())
	if err != nil {
		return nil
	}
	return all
}

// Others returns the other members that have an address, whether they answer or not.
func (m *Members) Others() (out []peer.Member) {
	self := m.self().ID
	for _, p := range m.peers() {
		if p.Member && p.ID != self && p.Address != "" {
			out = append(out, memberOf(p))
		}
	}
	return out
}

// Leader returns the current leader. ok is false if none is known, or if it has not registered its
// address yet.
func (m *Members) Leader() (leader peer.Member, ok bool) {
	for _, p := range m.peers() {
		if p.Leader {
			return memberOf(p), p.Address != ""
		}
	}
	return peer.Member{}, false
}

// Find returns the first matching node in the node table, for use in messages. It may return a node
// that is no longer a member.
func (m *Members) Find(match func(catalog.Peer) bool) peer.Hello {
	for _, p := range m.peers() {
		if match(p) {
			return peer.Hello{Node: p.ID, Name: p.Name, Address: p.Address, Boot: p.Boot, Starts: p.Starts}
		}
	}
	return peer.Hello{}
}

func memberOf(p catalog.Peer) peer.Member {
	return peer.Member{ID: p.ID, Name: NameOf(p), Address: p.Address, Zone: p.Zone}
}

// NameOf returns the name of a member, or its short ID if it has not registered yet.
func NameOf(p catalog.Peer) string { return cmp.Or(p.Name, ShortID(p.ID)) }

// ShortID returns the first 8 characters of an id. This is a node's name if --node-id is not set.
func ShortID(id string) string { return id[:min(8, len(id))] }

// Nearest returns the other members in the order in which to pull from them: reachable nodes first,
// then those in this zone, then by round-trip time. The leader is the busiest node, so it comes
// last within its group.
func (m *Members) Nearest() []peer.Member {
	others := m.Others()
	lead, _ := m.Leader()

	rank := func(o peer.Member) [4]int64 {
		s, known := m.Seen(o.ID)
		return [4]int64{
			lastIf(!known || !s.Healthy),
			lastIf(o.Zone != m.Zone),
			lastIf(o.ID == lead.ID),
			int64(s.RTT / (5 * time.Millisecond)), // round down, as differences below 5 ms are noise
		}
	}

	slices.SortStableFunc(others, func(a, b peer.Member) int {
		x, y := rank(a), rank(b)
		return slices.Compare(x[:], y[:])
	})
	return others
}

// lastIf returns a sort key that puts the elements for which cond is true after the others.
func lastIf(cond bool) int64 {
	if cond {
		return 1
	}
	return 0
}

// Seen returns the results of polling another member, such as its health and round-trip time.
func (m *Members) Seen(id string) (peer.Seen, bool) {
	t := m.table.Load()
	if t == nil {
		return peer.Seen{}, false
	}
	return (*t).Get(id)
}

func (m *Members) all() []peer.Seen {
	t := m.table.Load()
	if t == nil {
		return nil
	}
	return (*t).All()
}

// LastStatus returns the last status of another member. ok is false if it never sent one. The
// status may be old: see [peer.Seen.Healthy].
func (m *Members) LastStatus(id string) (s Status, seen peer.Seen, ok bool) {
	if seen, ok = m.Seen(id); !ok {
		return Status{}, seen, false
	}
	status, ok := seen.Parsed.(*Status)
	if !ok || status == nil || status.ID != id {
		return Status{}, seen, false
	}
	return *status, seen, true
}

// Reachable returns the latest status of every other member that is currently responding.
func (m *Members) Reachable() (all []Status) {
	for _, entry := range m.all() {
		if s, _, ok := m.LastStatus(entry.ID); ok && entry.Healthy {
			all = append(all, s)
		}
	}
	return all
}

// Heard returns the last status of every other member that has sent one since this node started.
// It also reports whether those members and this node include a majority of the voters. After a
// start, Raft can commit before that is true.
func (m *Members) Heard() (others []Status, isQuorum bool) {
	var q replicate.Quorum
	for _, p := range m.peers() {
		s, _, hasStatus := m.LastStatus(p.ID)
		if hasStatus {
			others = append(others, s)
		}
		if p.Voter {
			q.Add(replicate.Health{Responding: hasStatus || p.ID == m.self().ID})
		}
	}
	return others, q.IsAvailable()
}

// allAsked reports whether this node has polled every other member at least once since it started.
func (m *Members) allAsked() bool {
	for _, other := range m.Others() {
		if m.Health(other.ID).Unknown {
			return false
		}
	}
	return true
}

// LeaderStatus returns the leader's status, if the leader is a reachable peer. It identifies the
// leader from the polled statuses, because this node may not have received any Raft messages yet.
func (m *Members) LeaderStatus() (leader Status, ok bool) {
	for _, s := range m.Reachable() {
		if s.ActiveLeader && s.Applied >= leader.Applied {
			leader, ok = s, true
		}
	}
	return leader, ok
}

// Health implements [replicate.Monitor].
func (m *Members) Health(id string) replicate.Health {
	status, seen, hasStatus := m.LastStatus(id)
	return replicate.Health{
		ID:          id,
		Name:        seen.Name,
		Responding:  seen.Healthy,
		Unknown:     !seen.Asked,
		Since:       seen.Since,
		OneWay:      seen.OneWay,
		CannotWrite: status.CannotWrite,
		PollsFail:   seen.Failed || slices.Contains(status.Unreached, m.self().ID),
		FitToLead:   hasStatus && isFitToLead(status, seen),
	}
}

// Trip returns the round-trip time to another member, if it is reachable.
func (m *Members) Trip(id string) (time.Duration, bool) {
	s, ok := m.Seen(id)
	return s.Trip, ok && s.Trip > 0 && s.Healthy
}

// Distant reports whether the cluster spans datacenters: whether a member in another zone was
// distant when it last responded. See [peer.IsDistant].
func (m *Members) Distant() bool { return slices.ContainsFunc(m.all(), m.inDistantZone) }

func (m *Members) inDistantZone(s peer.Seen) bool { return s.Zone != m.Zone && peer.IsDistant(s.Trip) }

// voters returns the set of the voters' IDs.
func (m *Members) voters() map[string]bool {
	voters := make(map[string]bool)
	for _, p := range m.peers() {
		if p.Voter {
			voters[p.ID] = true
		}
	}
	return voters
}

// isAboutIdentity reports whether r rejects a node itself, rather than its credentials.
func isAboutIdentity(r *peer.Refusal) bool {
	switch r.Class {
	case peer.Clone, peer.Twice, peer.Removed, peer.NameTaken, peer.ForeignCluster, peer.TooOld:
		return true
	}
	return false
}

// Refused returns an error if most other members refuse this node's identity, for example because
// its data directory is a copy. The node may have missed changes, and should get no requests.
// Certificate errors do not count: they can affect all nodes at once, and counting them would take
// the whole cluster out of service.
func (m *Members) Refused() error {
	all := m.all()
	var refusals int
	var lastErr error
	for _, s := range all {
		r, ok := errors.AsType[*peer.Refusal](s.Err)
		if ok && r.By != "" && isAboutIdentity(r) && r.Stranger == nil { // package history decides on those
			refusals++
			lastErr = r
		}
	}

	if refusals <= len(all)/2 {
		return nil
	}
	return fmt.Errorf("%d of the %d other nodes refuse this node: %w", refusals, len(all), lastErr)
}
