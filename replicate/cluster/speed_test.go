package cluster

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// A node is behind if it takes seconds to reach an index that the leader had. A small constant lag
// does not count.
func TestBehind(t *testing.T) {
	var l lagTimer
	now := time.Now()
	for i := range uint64(10) {
		now = now.Add(2 * time.Second)
		if l.update(i, i+1, now); l.elapsed(now.Add(time.Second)) > time.Second {
			t.Fatalf("a node that follows is behind for %v", l.elapsed(now.Add(time.Second)))
		}
	}
	l.update(10, 20, now)
	l.update(15, 40, now.Add(10*time.Second))
	if d := l.elapsed(now.Add(11 * time.Second)); d != 11*time.Second {
		t.Errorf("the node has been behind for %v, want 11 s", d)
	}
	l.update(20, 20, now.Add(12*time.Second))
	if d := l.elapsed(now.Add(20 * time.Second)); d != 0 {
		t.Errorf("the node has everything and is behind for %v", d)
	}
}

// A frozen or cut-off node counts as slow before it counts as dead.
func TestSlowness(t *testing.T) {
	for name, test := range map[string]struct {
		slow string
		ago  time.Duration
		last time.Duration
		want string
	}{
		"a far node, asked every 3.75 s": {"", 4 * time.Second, 300 * time.Millisecond, ""},
		"a node that says nothing":       {"", 6 * time.Second, time.Millisecond, "it has sent no status for 6s"},
		"a node that answers late":       {"", time.Second, 1600 * time.Millisecond, "it responds after 1.6s"},
		"a node that says it":            {"its disk is slow", time.Second, time.Millisecond, "its disk is slow"},
	} {
		if got := slowReason(Status{Slow: test.slow}, peer.Seen{At: time.Now().Add(-test.ago), Last: test.last}); got != test.want {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
	}
}

// The wait for a slow owner ends if another node can fetch, but not if all are slow.
func TestWhileTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		know := func(m *Members, first, second Status) {
			f := &fakeCluster{}
			f.add("a1", 0, first)
			f.add("a2", 0, second)
			m.Open(f)
			m.setTable(f)
		}
		none := func() error { return nil }
		turns := &Owners{members: &Members{Zone: "a"}, fetches: func() bool { return false }, checkSpeed: none, checkUpstream: func(string) error { return nil }}
		fetches, slow := Status{Fetches: true}, Status{Slow: "its disk", LastResort: true}
		know(turns.members, fetches, fetches)
		of := turns.members.Others()[0]
		ctx, cancel := turns.whileOwner(t.Context(), of, "key")
		defer cancel()
		know(turns.members, slow, slow)
		time.Sleep(2 * time.Second)
		if ctx.Err() != nil {
			t.Fatalf("all are slow, and it ends: %v", context.Cause(ctx))
		}
		know(turns.members, slow, fetches)
		<-ctx.Done()
		var why *slowError
		if err := context.Cause(ctx); !errors.As(err, &why) || !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("the cause is %v", err)
		}
	})
}

func TestLateStatusEndsNoRunningRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{}
		f.add("b1", 0, Status{Fetches: true})
		f.seen[0].Last = 2 * slowResponseTime
		owners := &Owners{
			members:       f.members(),
			fetches:       func() bool { return true },
			checkSpeed:    func() error { return nil },
			checkUpstream: func(string) error { return nil },
		}

		began := time.Now()
		ctx, cancel := owners.whileOwner(t.Context(), owners.members.Others()[0], "key")
		defer cancel()
		<-ctx.Done()

		if waited := time.Since(began); waited < slowStatusAge {
			t.Errorf("the request ended after %v (%v), want %v without a status", waited, context.Cause(ctx), slowStatusAge)
		}
	})
}

// A request to an owner that has lost its source would hang until it times out, and the client
// would get an outdated list although other nodes reach the source.
func TestWaitEndsIfOwnerLosesSource(t *testing.T) {
	const pattern, public, private = "corp.example", "example.com/m@v1.0.0", "corp.example/m"
	healthy := Status{Fetches: true, Private: map[string]bool{pattern: false}}
	noUpstream := Status{Private: map[string]bool{pattern: false}}
	noUpstream.Silent = "requests time out"
	noGitHost := Status{Fetches: true, Private: map[string]bool{pattern: true}}

	for name, test := range map[string]struct {
		key          string
		owner, other Status
		ownOutage    error
		ends         bool
	}{
		"public":                     {public, noUpstream, healthy, nil, true},
		"private":                    {private, noGitHost, healthy, nil, true},
		"public, other source lost":  {public, noGitHost, healthy, nil, false},
		"private, other source lost": {private, noUpstream, healthy, nil, false},
		"public, lost by all":        {public, noUpstream, noUpstream, nil, false},
		"private, lost by all":       {private, noGitHost, noGitHost, nil, false},
		"lost by this node too":      {private, noGitHost, healthy, artifact.ErrSilent, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeCluster{}
			f.add("a1", 0, test.owner)
			f.add("a2", 0, test.other)
			owners := &Owners{
				members:        f.members(),
				fetches:        func() bool { return false },
				checkSpeed:     func() error { return nil },
				checkUpstream:  func(string) error { return test.ownOutage },
				privatePattern: func(path string) string { return map[string]string{private: pattern}[path] },
			}

			ctx, cancel := owners.whileOwner(t.Context(), owners.members.Others()[0], test.key)
			defer cancel()
			select {
			case <-ctx.Done():
			case <-time.After(8 * watchInterval):
			}

			if _, ended := errors.AsType[*slowError](context.Cause(ctx)); ended != test.ends {
				t.Errorf("%s: the wait has ended: %t, want %t", name, ended, test.ends)
			}
		})
	}
}

// The first node that is up must not call itself slow. Its peers would take over its keys, and the
// upstream would be asked twice.
func TestStartingNodeIsNotLate(t *testing.T) {
	g := newRig(t)
	starting := g.open("a1")
	_, early := g.raft.Link.Call(t.Context(), peer.Request{Node: "a1", Addr: starting.Addr().String(), Path: "/v1/status"}, nil, 100)
	for want, err := range []error{early, context.DeadlineExceeded} {
		f := &fakeCluster{}
		f.add("a1", 0, Status{})
		f.seen[0].Healthy, f.seen[0].Err = false, err
		if late, all := f.members().countLate(); late != want || all != 1 {
			t.Errorf("after %v: Late() = %d, %d, want %d, 1", err, late, all, want)
		}
	}
}
