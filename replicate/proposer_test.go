package replicate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
	"modmirror/replicate/replicatetest"
)

func someCommands(tb testing.TB) []catalog.Command {
	db := replicatetest.NewDatabase(tb, "sum.example.org")
	m := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
	return []catalog.Command{
		catalog.PublishCommand{Publication: db.Publication(m, 1)}, catalog.TrustCommand{Key: db.Key},
		catalog.HeadCommand{Database: db.Name, Note: db.Head(1)}, catalog.DemotionCommand{ID: "ID1", Demoted: true},
	}
}

func someRequests(tb testing.TB) (all []forwardRequest) {
	at := time.UnixMilli(1_700_000_000_123).UTC()
	for i, c := range someCommands(tb) {
		cmd, err := catalog.AppendCommand(nil, c)
		if err != nil {
			tb.Fatal(err)
		}
		r := forwardRequest{cmd: cmd}
		for j := range i {
			r.acks = append(r.acks, artifact.Ack{Node: fmt.Sprintf("N%d", j), Starts: uint64(j), Ref: artifact.RefOf([]byte{byte(j)}), At: at})
		}
		all = append(all, r)
	}
	return all
}

func someAnswers(tb testing.TB) []forwardResponse {
	man := someCommands(tb)[0].(catalog.PublishCommand).Manifest
	return []forwardResponse{
		{Result: catalog.Result{Index: 7}},
		{Result: catalog.Result{Index: 300, Manifest: man}},
		{Result: catalog.Result{Index: 8, Manifest: man, Err: &remoteError{"conflict", []error{artifact.ErrVerification, artifact.ErrConflict}, 1<<13 | 0b11}}},
		{Result: catalog.Result{Index: 9, Forked: true, Err: &remoteError{"fork", []error{artifact.ErrVerification}, 1<<13 | 1}}},
		{Result: catalog.Result{Err: &remoteError{"", nil, 1 << 13}}},
		{redirect: true},
		{redirect: true, leader: Member{ID: "N1", Address: "host:1", Voter: true}},
	}
}

func TestForwardRoundTrip(t *testing.T) {
	t.Parallel()
	for _, r := range someRequests(t) {
		got, c, err := parseRequest(appendRequest(nil, r))
		if err != nil || !reflect.DeepEqual(got, r) || c == nil {
			t.Errorf("parseRequest() = %+v, %v, want %+v", got, err, r)
		}
	}
	for _, a := range someAnswers(t) {
		b, err := appendResponse(nil, a)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := parseResponse(b); err != nil || !reflect.DeepEqual(got, a) {
			t.Errorf("parseAnswer() = %+v, %v, want %+v", got, err, a)
		}
	}
}

// A forwarded error keeps its sentinels and its text.
func TestForwardedErrors(t *testing.T) {
	t.Parallel()
	for i, s := range sentinels {
		want := fmt.Errorf("what it is: %w", s)
		d := codec.Decoder{Rest: appendError(nil, want)}
		got := decodeError(&d)
		if err := d.End(); err != nil || got == nil || got.Error() != want.Error() {
			t.Fatalf("%v becomes %v (%v)", want, got, err)
		}
		for _, other := range sentinels {
			if errors.Is(got, other) != errors.Is(want, other) {
				t.Errorf("sentinel %d: after the way it matches %v: %v", i, other, errors.Is(got, other))
			}
		}
	}
	d := codec.Decoder{Rest: appendError(nil, errors.New("plain"))}
	if got := decodeError(&d); got == nil || got.Error() != "plain" || errors.Is(got, artifact.ErrUnavailable) || errors.Is(got, fs.ErrNotExist) {
		t.Errorf("a plain error becomes %v", got)
	}
}

func TestForwardRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := someRequests(t)[3]
		good := appendRequest(nil, r)
		for name, b := range map[string][]byte{
			"empty": {}, "other format": append([]byte{2}, good[1:]...), "truncated": good[:len(good)-1],
			"a byte too many": append(append([]byte{}, good...), 0), "no command": {1, 0}, "many acks": {1, 0xff, 0x7f},
			"two commands": append(append([]byte{}, good...), r.cmd...), "unknown kind": {1, 0, 99, 0},
		} {
			if _, _, err := parseRequest(b); err == nil {
				t.Errorf("request, %s: accepted", name)
			}
		}
		for name, b := range map[string][]byte{
			"empty": {}, "other format": {2}, "strange flag": {1, 2}, "classes without an error": {1, 0, 0, 1, 1, 1, 'x', 0},
			"text without an error": {1, 0, 0, 1, 0, 1, 'x', 0}, "malformed manifest": {1, 0, 0, 1, 0, 0, 1, 1, 1}, "a byte too many": {1, 0, 0, 1, 0, 0, 0, 0},
		} {
			if a, err := parseResponse(b); err == nil {
				t.Errorf("answer, %s: accepted as %+v", name, a)
			}
		}
		if _, err := newCluster(t, 1).nodes[0].Proposer.Accept(t.Context(), "peer", []byte("x")); !errors.Is(err, artifact.ErrMalformed) {
			t.Errorf("Accept of no request: %v", err)
		}
	})
}

func FuzzParseRequest(f *testing.F) {
	for _, r := range someRequests(f) {
		f.Add(appendRequest(nil, r))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r, _, err := parseRequest(data)
		if err == nil && string(appendRequest(nil, r)) != string(data) {
			t.Errorf("%x is accepted, and is written as %x", data, appendRequest(nil, r))
		}
	})
}

func FuzzParseAnswer(f *testing.F) {
	for _, a := range someAnswers(f) {
		b, err := appendResponse(nil, a)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		a, err := parseResponse(data)
		if err != nil {
			return
		}
		if again, err := appendResponse(nil, a); err != nil || string(again) != string(data) {
			t.Errorf("%x is accepted, and is written as %x, %v", data, again, err)
		}
	})
}

// follower returns a node that does not lead.
func (c *cluster) follower() int {
	lead := c.leader()
	for i, n := range c.nodes {
		if n != nil && n != lead {
			return i
		}
	}
	c.t.Fatal("there is no follower")
	return 0
}

func (c *cluster) indexOf(n *Node) int {
	for i := range c.nodes {
		if c.nodes[i] == n {
			return i
		}
	}
	return -1
}

// Every write works on a follower, and its result is readable there when it returns.
func TestWriteAtFollower(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		i := c.follower()
		n := c.nodes[i]
		m := c.publishAt(i, "example.com/a", "v1.0.0")
		if got, err := n.Catalog.Manifest(t.Context(), m.Module); err != nil || !sameParts(got, m) {
			t.Errorf("right after Publish: Manifest() = %+v, %v", got, err)
		}
		other := c.db.AddModule("example.com/b", "v1.0.0", "module example.com/b\n")
		p, err := c.advanced(n, other)
		if err != nil {
			t.Fatal(err)
		}
		p.Acks = c.acks(p)
		p.Manifest.Record.Proof[0][0] ^= 1
		if _, err := n.Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("a bad proof at a follower: %v", err)
		}
		l := artifact.Listing{Path: "example.com/a", Versions: []string{"v1.0.0"}, Listed: time.Unix(1_700_000_000, 0).UTC()}
		if err := n.Publisher.PublishListing(t.Context(), l); err != nil {
			t.Error(err)
		}
		if got, err := n.Catalog.Listing(t.Context(), l.Path); err != nil || !reflect.DeepEqual(got, l) {
			t.Errorf("right after PublishListing: %+v, %v", got, err)
		}
		if err := n.SumDBs.AckFork(t.Context(), c.db.Name); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("AckFork without a fork: %v", err)
		}
		fork := c.db.Fork()
		fork.Add("x v1.0.0 y\n")
		c.db.Add("z v1.0.0 y\n")
		advance(t, n, c.db)
		if err := n.SumDBs.CommitTreeHead(t.Context(), c.db.Name, fork.Head(fork.Size()), 0, nil); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("a forked head at a follower: %v", err)
		}
		if _, err := n.Catalog.Fork(t.Context(), c.db.Name); err != nil {
			t.Errorf("after a forked head: %v", err)
		}
		if err := n.SumDBs.AckFork(t.Context(), c.db.Name); err != nil {
			t.Error(err)
		}
		c.same()
	})
}

// Of two manifests with different sums, the first stays. The second gets ErrConflict on any node.
func TestConflictAtFollower(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		i := c.follower()
		first := c.publishAt(i, "example.com/a", "v1.0.0")
		n := c.nodes[i]
		again := c.db.AddModule("example.com/a", "v1.0.0", "module example.com/a // other\n")
		p, err := c.advanced(n, again)
		if err != nil {
			t.Fatal(err)
		}
		p.Acks = c.acks(p)
		if m, err := n.Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, artifact.ErrConflict) || !sameParts(m, first) {
			t.Errorf("Publish of another go.mod = %+v, %v, want the first one and a conflict", m, err)
		}
	})
}

// prepared invents modules, and returns their publications with acks of all open nodes.
func (c *cluster) prepared(count int) (all []artifact.Publication) {
	c.t.Helper()
	var ms []replicatetest.Module
	for i := range count {
		ms = append(ms, c.db.AddModule(fmt.Sprintf("example.com/m%d", i), "v1.0.0", fmt.Sprintf("module example.com/m%d\n", i)))
	}
	c.lead("head", func(lead *Node) error { _, err := c.advanced(lead, ms[0]); return err })
	for _, m := range ms {
		p := c.db.Publication(m, c.db.Size())
		p.Acks = c.acks(p)
		all = append(all, p)
	}
	return all
}

// The death of the leader loses no acknowledged write. Callers on a follower only see a delay.
func TestLeaderDiesDuringForward(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		all := c.prepared(120)
		lead := c.leader()
		at := c.nodes[c.follower()]
		poll.WaitFor(t, "head", func() bool { _, err := at.Catalog.TreeHead(t.Context(), c.db.Name, 1<<62); return err == nil })
		var publishers sync.WaitGroup
		for w := range 4 {
			publishers.Go(func() {
				for j := w; j < len(all); j += 4 {
					if j == len(all)/3 {
						c.host(c.indexOf(lead)).partition(true)
					}
					poll.WaitFor(t, "publication through a follower", func() bool {
						_, err := at.Publisher.ProposeManifest(t.Context(), all[j])
						if err != nil && !errors.Is(err, artifact.ErrUnavailable) {
							t.Errorf("%d: %v", j, err)
						}
						return err == nil
					})
				}
			})
		}
		publishers.Wait()
		dead := c.indexOf(lead)
		c.close(dead)
		seq, _ := c.leader().Catalog.Root()
		if seq != int64(len(all)) {
			t.Errorf("%d leaves of %d publications", seq, len(all))
		}
		for _, n := range c.nodes {
			for j, p := range all {
				if n == nil {
					break
				}
				poll.WaitFor(t, "publication at the others", func() bool { _, err := n.Catalog.Manifest(t.Context(), p.Manifest.Module); return err == nil })
				if _, err := n.Proposer.propose(t.Context(), catalog.PublishCommand{Publication: p}, n.Proposer.acks.withOwnAcks(p)...); err != nil && j < 5 {
					t.Errorf("%d again: %v", j, err)
				}
				if j >= 5 {
					break
				}
			}
		}
		if again, _ := c.leader().Catalog.Root(); again != seq {
			t.Errorf("repeated publications make leaves: %d, before %d", again, seq)
		}
		c.open(dead)
		c.same()
	})
}

// Without a quorum, a write soon fails with ErrNoQuorum, and reads continue.
func TestNoQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		i := c.follower()
		m := c.publishAt(i, "example.com/a", "v1.0.0")
		p := c.prepared(1)[0]
		n := c.nodes[i]
		poll.WaitFor(t, "head", func() bool { return hasHead(t, n, c.db) })
		for j := range c.nodes {
			if j != i {
				c.host(j).partition(true)
			}
		}
		_, err := n.Publisher.ProposeManifest(t.Context(), p)
		if !errors.Is(err, artifact.ErrNoQuorum) || !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("Publish without a quorum: %v", err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := n.Proposer.propose(ctx, catalog.PublishCommand{Publication: p}); !errors.Is(err, artifact.ErrNoQuorum) || !errors.Is(err, context.Canceled) {
			t.Errorf("propose with a context that ended: %v", err)
		}
		if got, err := n.Catalog.Manifest(t.Context(), m.Module); err != nil || !sameParts(got, m) {
			t.Errorf("Manifest() without a quorum = %+v, %v", got, err)
		}
		for j := range c.nodes {
			c.host(j).partition(false)
		}
		poll.WaitFor(t, "publication once the quorum is back", func() bool { _, err := n.Publisher.ProposeManifest(t.Context(), p); return err == nil })
	})
}

// A proposal fails after two heartbeat timeouts if most voters are silent. If an election is
// possible, it waits the full time.
func TestMinorityGivesUpSooner(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		i := c.follower()
		c.publishAt(i, "example.com/a", "v1.0.0")
		n := c.nodes[i]
		p := c.prepared(1)[0]
		var silent atomic.Pointer[map[string]bool]
		silent.Store(&map[string]bool{})
		n.Proposer.monitor = fakeMonitor{silent: func(id string) bool { return (*silent.Load())[id] }}
		var others []string
		for j := range c.nodes {
			if j != i {
				others = append(others, c.nodes[j].dir.id.Node)
			}
		}
		all := map[string]bool{others[0]: true, others[1]: true}
		silent.Store(&all)
		if n.Proposer.inMinority() {
			t.Error("there is a leader")
		}
		for j := range c.nodes {
			if j != i {
				c.host(j).partition(true)
			}
		}
		poll.WaitFor(t, "loss of the leader", func() bool { return !n.core.hasLeader() })
		for _, some := range []map[string]bool{nil, {others[0]: true}, {others[1]: true, n.dir.id.Node: true}} {
			if silent.Store(&some); n.Proposer.inMinority() {
				t.Errorf("with %v silent there may be a leader", some)
			}
		}
		if silent.Store(&all); !n.Proposer.inMinority() {
			t.Error("with all others silent there can be none")
		}
		begin := time.Now()
		if _, err := n.Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, artifact.ErrNoQuorum) {
			t.Errorf("Publish: %v", err)
		}
		if left := n.core.remainingElectionTime(begin); left <= 0 {
			t.Errorf("it has waited as long as ever, and %v longer", -left)
		}
	})
}

// hasHead reports whether n has the tree head of all of db's records.
func hasHead(t *testing.T, n *Node, db *replicatetest.Database) bool {
	msg, err := n.Catalog.TreeHead(t.Context(), db.Name, math.MaxInt64)
	return err == nil && treeOf(t, db, msg) == db.Size()
}

// A follower trusts its own catalog, not the leader's answer.
func TestLyingLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		n := c.nodes[c.follower()]
		p := c.prepared(1)[0]
		poll.WaitFor(t, "head", func() bool { return hasHead(t, n, c.db) })
		for name, tt := range map[string]struct {
			a    forwardResponse
			want error
		}{
			"committed, and is not": {forwardResponse{Result: catalog.Result{Index: 1, Manifest: p.Manifest}}, artifact.ErrUnavailable},
			"passed on in a circle": {forwardResponse{redirect: true, leader: Member{ID: c.leader().ID()}}, artifact.ErrNoQuorum},
		} {
			n.Proposer.network = lyingNetwork{n.config.Network, func() ([]byte, error) { return appendResponse(nil, tt.a) }}
			if m, err := n.Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, tt.want) {
				t.Errorf("%s: ProposeManifest() = %+v, %v", name, m, err)
			}
		}
		n.Proposer.network = lyingNetwork{n.config.Network, func() ([]byte, error) { return []byte("x"), nil }}
		if _, err := n.Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, artifact.ErrMalformed) {
			t.Errorf("an answer that is none: %v", err)
		}
	})
}

// lyingNetwork answers forwarded proposals itself.
type lyingNetwork struct {
	Network
	answer func() ([]byte, error)
}

func (n lyingNetwork) Forward(context.Context, Member, []byte) ([]byte, error) { return n.answer() }

func TestForwardedRefusalIsNoVerificationFailure(t *testing.T) {
	for refusal, sent := range map[string][]byte{
		"invalid": appendError(nil, catalog.ErrInvalid),
		"too old": appendError(nil, catalog.ErrTooOld),
		"removed": appendError(nil, catalog.ErrRemoved),
	} {
		header := []byte{forwardFormat, responseResult, 0, 0} // not forked, and no index
		response, err := parseResponse(codec.AppendOptional(append(header, sent...), nil))
		if err != nil {
			t.Fatalf("%q: %v", refusal, err)
		}

		if got := response.Err; !errors.Is(got, catalog.ErrInvalid) || !artifact.IsFailure(got) {
			t.Errorf("%q arrives as %#v, want ErrInvalid, and neither ErrVerification nor ErrPolicy", refusal, got)
		}
	}
}
