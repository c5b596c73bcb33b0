package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/peer"
)

// fakeCluster is the cluster as the node "self" sees it. It implements [Nodes] and [Table].
type fakeCluster struct {
	rows []catalog.Peer
	seen []peer.Seen
	err  error
}

func (f *fakeCluster) ID() string                                    { return "self" }
func (f *fakeCluster) Peers(context.Context) ([]catalog.Peer, error) { return f.rows, f.err }
func (*fakeCluster) Missed(string, error)                            {}

func (f *fakeCluster) All() []peer.Seen { return f.seen }

func (f *fakeCluster) Get(id string) (peer.Seen, bool) {
	for _, s := range f.seen {
		if s.ID == id {
			return s, true
		}
	}
	return peer.Seen{}, false
}

// add adds a member that answers with a status. Its zone is the first letter of its id.
func (f *fakeCluster) add(id string, rtt time.Duration, s Status) {
	f.rows = append(f.rows, catalog.Peer{ID: id, Address: id + ":1", Zone: id[:1], Member: true})
	s.ID = id
	f.seen = append(f.seen, peer.Seen{Member: peer.Member{ID: id, Name: id}, Parsed: &s, At: time.Now(), Asked: true, Healthy: true, RTT: rtt})
}

// members returns the Members of the node "self", which is in zone "a".
func (f *fakeCluster) members() *Members {
	m := &Members{Zone: "a"}
	m.Open(f)
	m.setTable(f)
	return m
}

// A node that is still opening, or cannot read its catalog, reports no members and no error.
func TestNobodyIsKnown(t *testing.T) {
	broken := &fakeCluster{err: errors.New("damaged")}
	broken.add("a1", 0, Status{})
	for name, m := range map[string]*Members{"before Open": {}, "damaged": broken.members()} {
		_, leads := m.Leader()
		_, led := m.LeaderStatus()
		if len(m.Others())+len(m.Nearest()) > 0 || leads || led || m.Refused() != nil || m.Find(func(catalog.Peer) bool { return true }).Node != "" {
			t.Errorf("%s: others %v, nearest %v, leader %v, %v, shunned %v", name, m.Others(), m.Nearest(), leads, led, m.Refused())
		}
		if _, _, heard := m.LastStatus("b1"); heard || m.Health("b1").FitToLead || m.Health("b1").IsDown() {
			t.Errorf("%s: it knows how b1 is", name)
		}
	}
}

// Others returns only members with an address.
func TestOthers(t *testing.T) {
	f := &fakeCluster{}
	f.add("self", 0, Status{})
	f.add("a1", 0, Status{})
	f.rows = append(f.rows, catalog.Peer{ID: "removed", Address: "x:1"}, catalog.Peer{ID: "joining", Member: true, Leader: true}, catalog.Peer{ID: "abcdefghijkl", Address: "y:1", Member: true})
	m := f.members()
	if got := ids(m.Others()); got != "a1 abcdefghijkl" {
		t.Errorf("the others are %s", got)
	}
	if got := m.Others()[1].Name; got != "abcdefgh" {
		t.Errorf("a node without a name is called %q", got)
	}
	if _, ok := m.Leader(); ok {
		t.Error("a leader without an address can be asked")
	}
	if got := m.Find(func(p catalog.Peer) bool { return p.Address == "x:1" }).Node; got != "removed" {
		t.Errorf("at x:1 was %q", got)
	}
}

// Pulls prefer, in this order: reachable nodes, the own zone, followers, and short round trips.
func TestNearest(t *testing.T) {
	f := &fakeCluster{}
	f.add("b1", time.Millisecond, Status{})
	f.add("a4", 0, Status{})
	f.add("a1", time.Millisecond, Status{})
	f.add("b2", 90*time.Millisecond, Status{})
	f.add("a3", 40*time.Millisecond, Status{})
	f.add("a2", 2*time.Millisecond, Status{}) // as near as a1
	f.seen[1].Healthy = false
	f.rows[2].Leader = true
	if got, want := ids(f.members().Nearest()), "a2 a3 a1 b1 b2 a4"; got != want {
		t.Errorf("the nearest are %s, want %s", got, want)
	}
}

// A status is ignored if it names a node other than its sender.
func TestHeard(t *testing.T) {
	f := &fakeCluster{}
	f.add("a1", 0, Status{Starts: 7})
	f.add("a2", 0, Status{})
	f.seen[1].Parsed.(*Status).ID = "a1"
	f.add("a3", 0, Status{})
	f.seen[2].Parsed = nil
	m := f.members()
	for id, want := range map[string]bool{"a1": true, "a2": false, "a3": false, "a4": false} {
		if s, seen, ok := m.LastStatus(id); ok != want || ok && s.Starts != 7 || seen.Healthy != (id != "a4") {
			t.Errorf("%s: %+v, %v", id, s, ok)
		}
	}
}

// The leader is the node that reports being in office. Of several, it is the most advanced one.
func TestLeaderStatus(t *testing.T) {
	f := &fakeCluster{}
	lead := func(applied uint64) Status {
		return Status{ActiveLeader: true, MemberView: MemberView{Applied: applied}}
	}
	f.add("a1", 0, lead(5))
	f.add("a2", 0, lead(7))
	f.add("a3", 0, lead(9))
	f.add("a4", 0, Status{MemberView: MemberView{Applied: 11}})
	f.seen[2].Healthy = false
	if s, ok := f.members().LeaderStatus(); !ok || s.ID != "a2" {
		t.Errorf("%s leads, %v", s.ID, ok)
	}
}

// A node counts as refused if more than half of its peers refuse its identity.
func TestShunned(t *testing.T) {
	removed := &peer.Refusal{Class: peer.Removed, By: "other"}
	for _, test := range []struct {
		errs []error
		want bool
	}{
		{nil, false},
		{[]error{removed, removed, nil}, true},
		{[]error{removed, fmt.Errorf("ask: %w", removed), nil, nil}, false},
		{[]error{removed, errors.New("timeout"), errors.New("timeout")}, false},
		{[]error{&peer.Refusal{Class: peer.Removed}, &peer.Refusal{Class: peer.Removed}}, false}, // this node refuses them
		{[]error{&peer.Refusal{Class: peer.Busy, By: "other"}}, false},
	} {
		f := &fakeCluster{}
		for i, err := range test.errs {
			f.add(fmt.Sprint("a", i), 0, Status{})
			f.seen[i].Err = err
		}
		if err := f.members().Refused(); (err != nil) != test.want || err != nil && !errors.Is(err, removed) {
			t.Errorf("%v: %v", test.errs, err)
		}
	}
}

// cancelWhen ends the context with the reason as its cause.
func TestWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hangs, why := atomic.Bool{}, errors.New("it hangs")
		ctx, cancel := new(Members).cancelWhen(t.Context(), func() error {
			if hangs.Load() {
				return why
			}
			return nil
		})
		defer cancel()
		time.Sleep(time.Hour)
		if ctx.Err() != nil {
			t.Fatalf("it ends without a reason: %v", context.Cause(ctx))
		}
		hangs.Store(true)
		<-ctx.Done()
		if err := context.Cause(ctx); err != why {
			t.Errorf("the cause is %v", err)
		}
		ctx, cancel = new(Members).cancelWhen(t.Context(), func() error { return nil })
		cancel()
		<-ctx.Done()
		if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("after the end: %v", err)
		}
	})
}

// The wait for a former leader or an unreachable node ends.
func TestWhileMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{}
		f.add("a1", 0, Status{})
		f.add("a2", 0, Status{})
		f.rows[0].Leader = true
		m := f.members()
		leader, cancelLeader := m.WhileLeader(t.Context(), "a1")
		defer cancelLeader()
		alive, cancelAlive := m.WhileAlive(t.Context(), peer.Member{ID: "a2", Name: "two"})
		defer cancelAlive()
		time.Sleep(time.Hour)
		if leader.Err() != nil || alive.Err() != nil {
			t.Fatalf("both are well: %v, %v", context.Cause(leader), context.Cause(alive))
		}
		later := &fakeCluster{}
		later.add("a1", 0, Status{})
		later.add("a2", 0, Status{})
		later.rows[1].Leader, later.seen[1].Healthy = true, false
		m.Open(later)
		m.setTable(later)
		<-leader.Done()
		<-alive.Done()
		if err := context.Cause(leader); !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), "another node leads") {
			t.Errorf("the cause is %v", err)
		}
		if err := context.Cause(alive); !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), "two") {
			t.Errorf("the cause is %v", err)
		}
	})
}

func TestFailoverEndsWaitsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{}
		f.add("a1", 0, Status{})
		f.add("a2", 0, Status{})
		m := f.members()
		old, cancelOld := m.WhileLeader(t.Context(), "a1")
		defer cancelOld()
		other, cancelOther := m.WhileAlive(t.Context(), peer.Member{ID: "a2"})
		defer cancelOther()

		f.rows[1].Leader = true
		m.LeaderFailed("a1")
		synctest.Wait()

		if old.Err() == nil || other.Err() != nil {
			t.Errorf("the wait for the old leader has the error %v, and the other %v; want only the first to end",
				old.Err(), other.Err())
		}
	})
}

func TestHeardFromQuorum(t *testing.T) {
	for name, tt := range map[string]struct {
		selfVotes bool
		silent    []int // of the voters a1 and a2, and the nonvoter a3
		want      bool
	}{
		"all respond":                  {true, nil, true},
		"one other voter responds":     {true, []int{0, 2}, true},
		"only a nonvoter responds":     {true, []int{0, 1}, false},
		"a nonvoter hears all":         {false, nil, true},
		"a nonvoter hears half of all": {false, []int{0}, false},
	} {
		f := &fakeCluster{}
		for _, id := range []string{"a1", "a2", "a3"} {
			f.add(id, 0, Status{})
		}
		f.rows[0].Voter, f.rows[1].Voter = true, true
		f.rows = append(f.rows, catalog.Peer{ID: "self", Member: true, Voter: tt.selfVotes})
		for i := range f.seen {
			f.seen[i].Healthy = false // a status still counts after the link has failed
		}
		for _, i := range tt.silent {
			f.seen[i].Parsed = nil
		}

		others, got := f.members().Heard()
		if wantOthers := 3 - len(tt.silent); got != tt.want || len(others) != wantOthers {
			t.Errorf("%s: %d statuses, quorum %t, want %d, %t", name, len(others), got, wantOthers, tt.want)
		}
	}
}
