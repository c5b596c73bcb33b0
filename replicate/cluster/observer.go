package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/problem"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// Observer builds views of the cluster.
type Observer struct {
	members    *Members
	replica    Replica
	nodes      Nodes
	level      func(context.Context) (replicate.Level, error)
	commitTime func(ctx context.Context, seq int64) (time.Time, error)
	rootsAgree func(id string) (same, known bool) // compares a member's Merkle root with this node's
	self       func(ctx context.Context) Status   // the status of this node
	voters     int                                // target number of voters

	mu     sync.Mutex
	newest CommitPoint // the latest sample of the leader's progress; guarded by mu
}

// Replica is the local Raft node. A *[replicate.Node] implements it.
type Replica interface {
	ID() string
	Status(ctx context.Context) (replicate.Status, error)
	Leader() (id string, changes int64, moved <-chan struct{})
	IsActiveLeader() bool
	Lease() time.Duration
}

// poll samples how far the leader's catalog has advanced, and returns the newest sample so far.
// Call it every few seconds, so that a recent sample is still available if the leader goes away.
func (o *Observer) poll(ctx context.Context) CommitPoint {
	point := o.sampleCommitPoint(ctx)

	o.mu.Lock()
	defer o.mu.Unlock()
	if point.At.After(o.newest.At) {
		o.newest = point
	}
	return o.newest
}

// sampleCommitPoint samples the number of changes in the leader's catalog. It returns the zero
// [CommitPoint] if there is no leader, or just after an election.
func (o *Observer) sampleCommitPoint(ctx context.Context) CommitPoint {
	at := time.Now()

	id, _, _ := o.replica.Leader()
	switch id {
	case "":
		return CommitPoint{}
	case o.replica.ID():
		st, err := o.replica.Status(ctx)
		if err != nil || !o.replica.IsActiveLeader() {
			return CommitPoint{}
		}
		return CommitPoint{Seq: st.Seq, At: at.Add(-o.replica.Lease())}
	default:
		s, seen, ok := o.members.LastStatus(id)
		if !ok {
			return CommitPoint{}
		}
		return s.commitPoint(seen.Sent)
	}
}

// minCommitTime is the cutoff below which a commit time is treated as unknown. Changes that were
// committed at feature level 1 have a placeholder time near 1970.
var minCommitTime = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// timeAt returns the commit time of a catalog change according to the leader's clock, or zero if it
// is unknown.
func (o *Observer) timeAt(ctx context.Context, seq int64) time.Time {
	t, err := o.commitTime(ctx, seq)
	if err != nil || t.Before(minCommitTime) {
		return time.Time{}
	}
	return t
}

// View returns the cluster as this node sees it.
func (o *Observer) View(ctx context.Context) View {
	v := View{
		From:   o.replica.ID(),
		At:     time.Now().UTC(),
		Wanted: o.voters,
		Nodes:  []MemberView{},
		Zones:  []ZoneView{},
		WAN:    []Traffic{},
	}

	// Read the leader's position before the members' statuses. In the other order, a commit in
	// between would make up-to-date members appear to lag.
	point := o.poll(ctx)
	st, statusErr := o.replica.Status(ctx)
	level, levelErr := o.level(ctx)
	all, peersErr := o.nodes.Peers(ctx)
	if err := cmp.Or(statusErr, levelErr, peersErr); err != nil {
		v.Found = problem.List{{Kind: problem.Catalog, Cause: err.Error()}}
	}

	v.Cluster = st.Cluster
	v.Leader = st.Leader
	v.Term = st.Term
	v.Seq = st.Seq
	v.Level = level
	v.DiskFailed = st.Fault != ""
	for _, p := range all {
		if p.Member {
			v.Nodes = append(v.Nodes, o.viewOf(ctx, p))
		}
	}

	v.Measure(point, func(seq int64) time.Time { return o.timeAt(ctx, seq) })
	return v
}

// viewOf describes a member by combining its registration in the catalog with its last status.
func (o *Observer) viewOf(ctx context.Context, p catalog.Peer) MemberView {
	var m MemberView
	s, entry, ok := o.members.LastStatus(p.ID)
	if p.ID == o.replica.ID() {
		m = o.self(ctx).MemberView
		m.Roots = RootsAgree
	} else if ok {
		m = s.MemberView
		// These fields are computed locally, so overwrite any values that the peer sent.
		m.Alive = entry.Healthy
		m.Seen = entry.At
		m.RTT = entry.RTT
		m.Lag = nil
		m.Complete = time.Time{}
		m.Roots = o.rootsOf(p.ID)
	}
	if entry.Err != nil {
		m.Error = printable.Text(entry.Err.Error())
		m.publicError = publicError(entry.Err)
		m.networkError = networkError(entry.Err)
	}

	m.ID = p.ID
	m.Name = NameOf(p)
	m.Address = p.Address
	m.Zone = p.Zone
	m.Role = p.Role
	m.Voter = p.Voter
	m.Demoted = p.Demoted
	m.Leader = p.Leader

	m.WAN = slices.Clone(m.WAN) // copy before modifying: concurrent views share the slice
	for i := range m.WAN {
		m.WAN[i].To = m.Zone
	}
	return m
}

// rootsOf returns [RootsAgree] if another member's catalog has the same Merkle root as this node's,
// [RootsDiffer] if it does not, and "" if that is unknown.
func (o *Observer) rootsOf(id string) string {
	same, known := o.rootsAgree(id)
	switch {
	case !known:
		return ""
	case same:
		return RootsAgree
	}
	return RootsDiffer
}
