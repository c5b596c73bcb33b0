package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/replicate"
)

// fakeReplica is the catalog of a node that follows the leader lead. It implements [Replica].
type fakeReplica struct {
	*fakeCluster
	lead  string
	holds int64 // number of leaves in the catalog
	roots map[string]bool
}

func (f *fakeReplica) Status(context.Context) (replicate.Status, error) {
	return replicate.Status{Cluster: "C", Leader: f.lead, Term: 3, Seq: f.holds}, nil
}
func (f *fakeReplica) Level(context.Context) (replicate.Level, error) {
	return replicate.Level{}, errors.New("no level")
}
func (f *fakeReplica) TimeAt(context.Context, int64) (time.Time, error) {
	return time.Time{}, errors.New("no time")
}
func (f *fakeReplica) Agrees(id string) (same, known bool) {
	same, known = f.roots[id]
	return same, known
}
func (f *fakeReplica) Leader() (string, int64, <-chan struct{}) { return f.lead, 0, nil }
func (f *fakeReplica) IsActiveLeader() bool                     { return f.lead == "self" }
func (f *fakeReplica) Lease() time.Duration                     { return time.Second }

// A view shows the members' statuses, but the node table and the observing node override some
// fields.
func TestView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		well := func(seq int64) Status {
			return Status{MemberView: MemberView{Seq: seq, Blobs: seq, Ready: "ok", Writes: "ok", Version: "v1"}, ActiveLeader: true, Lease: time.Second}
		}
		liar, far := well(7), int64(0)
		liar.Zone, liar.Leader, liar.Lag, liar.Complete, liar.Roots, liar.Error = "moon", true, &far, time.Now().Add(time.Hour), RootsAgree, "none"
		f := &fakeReplica{fakeCluster: &fakeCluster{}, lead: "a1", holds: 10, roots: map[string]bool{"a1": true, "b1": false}}
		f.add("self", 0, Status{})
		f.add("a1", time.Millisecond, well(10))
		f.add("b1", 0, liar)
		f.add("b2", 0, Status{})
		for i := range f.seen {
			f.seen[i].Sent = time.Now()
		}
		f.seen[3].Parsed, f.seen[3].At, f.seen[3].Healthy, f.seen[3].Err = nil, time.Time{}, false, errors.New("re\nfused")
		f.rows[1].Leader = true
		said := f.seen[1].Parsed.(*Status)
		said.WAN = []Traffic{{From: "b", Raft: 7}}
		self := func(context.Context) Status {
			s := well(10)
			s.Alive, s.Seen = true, time.Now()
			return s
		}
		o := &Observer{members: f.members(), replica: f, level: f.Level, nodes: f, commitTime: f.TimeAt, rootsAgree: f.Agrees, self: self, voters: 3}
		v := o.View(t.Context())
		if v.From != "self" || v.Leader != "a1" || v.Cluster != "C" || v.Wanted != 3 || v.Committed != 10 || len(v.Nodes) != 4 || len(v.Zones) != 3 {
			t.Fatalf("the view is %+v", v)
		}
		member := func(id string) MemberView {
			return v.Nodes[slices.IndexFunc(v.Nodes, func(m MemberView) bool { return m.ID == id })]
		}
		complete := time.Now().Add(-time.Second) // a lease before the leader was asked
		if m := member("self"); m.Roots != RootsAgree || !m.Complete.Equal(complete) {
			t.Errorf("this node: %+v", m)
		}
		if m := member("a1"); !m.Alive || !m.Leader || m.RTT != time.Millisecond || m.Roots != RootsAgree || !m.Complete.Equal(complete) || m.Version != "v1" {
			t.Errorf("the leader: %+v", m)
		}
		if m := member("a1"); len(m.WAN) != 1 || m.WAN[0] != (Traffic{From: "b", To: "a", Raft: 7}) || said.WAN[0].To != "" {
			t.Errorf("the leader was sent %+v, and says now that it was sent %+v", m.WAN, said.WAN)
		}
		if m := member("b1"); m.Zone != "b" || m.Leader || *m.Lag != 3 || !m.Complete.IsZero() || m.Roots != RootsDiffer {
			t.Errorf("a node that claims more than is true: %+v", m)
		}
		if m := member("b2"); m.Alive || m.Lag != nil || m.Error != "re?fused" {
			t.Errorf("a node that never answered: %+v", m)
		}
		if got, want := strings.Join(v.Problems, "; "), "no level; b1 has a different catalog than self: their roots differ at the same change; b2 does not respond: re?fused"; got != want {
			t.Errorf("the problems are %s; want %s", got, want)
		}
	})
}

// The last commit point of a leader stays valid until there is a newer one.
func TestCommitPointOutlivesTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeReplica{fakeCluster: &fakeCluster{}, lead: "self", holds: 5}
		o := &Observer{members: f.members(), replica: f, level: f.Level, nodes: f, commitTime: f.TimeAt, rootsAgree: f.Agrees}
		want := CommitPoint{5, time.Now().Add(-time.Second)}
		if got := o.poll(t.Context()); got != want {
			t.Errorf("this node leads: %v, want %v", got, want)
		}
		time.Sleep(time.Minute)
		f.lead, f.holds = "", 9
		if got := o.poll(t.Context()); got != want {
			t.Errorf("nobody leads: %v, want %v", got, want)
		}
	})
}
