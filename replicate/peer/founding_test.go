package peer

import (
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/mirrortest/property"
)

// founding simulates fresh nodes that found a cluster over a network that delays, loses and
// repeats calls, while they restart at any time. The code of Form decides. The test only delivers
// the calls, one at a time.
type founding struct {
	t      *testing.T
	expect int
	nodes  []*foundingNode
	calls  []call // sent calls, which may arrive now, later, twice or never
}

type foundingNode struct {
	*bootstrapper
	accepted map[string]map[string]bool // by cluster: the nodes that accepted this node's proposal
}

// call is a request that a proposer has sent.
type call struct {
	to    int
	abort bool
	p     Proposal
}

// state returns node i's answer to GET /v1/form.
func (f *founding) state(i int) formState {
	st := formState{Hello: f.nodes[i].link.Self()}
	f.nodes[i].describe(&st)
	return st
}

func (f *founding) lookOne(rt *rapid.T) { f.look(rt, f.draw(rt, "node")) }

func (f *founding) lookAll(rt *rapid.T) {
	for i := range f.nodes {
		f.look(rt, i)
	}
}

// look lets node i poll some of the others and act on the answers.
func (f *founding) look(rt *rapid.T, i int) {
	n := f.nodes[i]
	before := n.acceptedRecord()
	seen := map[string]formState{}
	for j := range f.nodes {
		if j != i && mostly(rt, "answers") {
			st := f.state(j)
			seen[st.Hello.Node] = st
		}
	}
	n.reachableIDs = slices.Sorted(maps.Keys(seen))
	f.deliver(rt, rapid.IntRange(0, 3).Draw(rt, "arrive before it has all answers"))
	self := n.link.Self().Node
	switch {
	case before != nil && before.State == stateFormed:
	case before != nil && before.Proposal.Servers[0].ID == self:
		f.collect(rt, n, before.Proposal)
	case before != nil:
		if _, err := n.resumeProposal(f.t.Context(), *before, seen); err != nil {
			f.t.Fatal(err)
		}
	default:
		if cluster, _ := n.existingCluster(seen); cluster != "" {
			rt.Logf("node %s goes to cluster %s", self, short(cluster))
			n.markJoining(cluster)
			return
		}
		if p, ok := n.draftProposal(seen); ok {
			ok, err := n.acceptOwn(p)
			if err != nil {
				f.t.Fatal(err)
			}
			if !ok {
				return // it has accepted a proposal in the meantime
			}
			rt.Logf("node %s proposes %s for %s", self, short(p.Cluster), names(p.Servers))
			f.send(p, false)
		}
	}
}

// collect runs a proposer's next step: it finishes if all founders have accepted, and otherwise
// asks again or gives up.
func (f *founding) collect(rt *rapid.T, n *foundingNode, p Proposal) {
	self := n.link.Self().Node
	switch yes := n.accepted[p.Cluster]; {
	case len(yes) == len(p.Servers)-1:
		got, err := n.finish(p)
		if err != nil || got == nil {
			f.t.Fatalf("finish: %v, %v", got, err)
		}
		rt.Logf("node %s has founded %s", self, short(p.Cluster))
	case rapid.Bool().Draw(rt, "give up"):
		rt.Logf("node %s takes %s back", self, short(p.Cluster))
		if err := n.release(p.Cluster, self, "aborted"); err != nil {
			f.t.Fatal(err)
		}
		f.send(p, true)
	default:
		f.send(p, false)
	}
}

func (f *founding) deliverOne(rt *rapid.T) { f.deliver(rt, 1) }

func (f *founding) deliverSome(rt *rapid.T) { f.deliver(rt, len(f.calls)) }

func (f *founding) send(p Proposal, abort bool) {
	for i, n := range f.nodes {
		if id := n.link.Self().Node; p.has(id) && id != p.Servers[0].ID {
			f.calls = append(f.calls, call{i, abort, p})
		}
	}
}

// deliver delivers count calls, in any order.
func (f *founding) deliver(rt *rapid.T, count int) {
	for range min(count, len(f.calls)) {
		f.arrive(rt)
	}
}

// arrive lets a call arrive; the answer may be lost, and the call may come again.
func (f *founding) arrive(rt *rapid.T) {
	k := rapid.IntRange(0, len(f.calls)-1).Draw(rt, "call")
	c := f.calls[k]
	if !rapid.Bool().Draw(rt, "again") {
		f.calls = slices.Delete(f.calls, k, k+1)
	}
	n, from := f.nodes[c.to], c.p.Servers[0].ID
	if c.abort {
		rt.Logf("node %s hears that %s is taken back", n.link.Self().Node, short(c.p.Cluster))
		if err := n.release(c.p.Cluster, from, "released"); err != nil {
			f.t.Fatal(err)
		}
		return
	}
	err := n.accept(c.p, from)
	rt.Logf("node %s is asked to accept %s: %v", n.link.Self().Node, short(c.p.Cluster), err)
	if err != nil && ClassOf(err) == "" {
		f.t.Fatal(err)
	}
	if err == nil && mostly(rt, "answer arrives") {
		for _, proposer := range f.nodes {
			if proposer.link.Self().Node != from {
				continue
			}
			if proposer.accepted[c.p.Cluster] == nil {
				proposer.accepted[c.p.Cluster] = map[string]bool{}
			}
			proposer.accepted[c.p.Cluster][n.link.Self().Node] = true
		}
	}
}

func (f *founding) restart(rt *rapid.T) {
	i := f.draw(rt, "node")
	rt.Logf("node %s starts again", f.nodes[i].link.Self().Node)
	f.nodes[i] = f.open(f.nodes[i].file, f.nodes[i].link.Self().Node)
}

func mostly(rt *rapid.T, label string) bool {
	return rapid.SampledFrom([]bool{true, true, true, false}).Draw(rt, label)
}

func (f *founding) draw(rt *rapid.T, label string) int {
	return rapid.IntRange(0, len(f.nodes)-1).Draw(rt, label)
}

// open returns a restarted node, which knows only its file.
func (f *founding) open(file, id string) *foundingNode {
	h := Hello{Node: id, Boot: "b", Address: "host:1", Role: "voter"}
	l := &Link{config: Config{Self: func() Hello { return h }, Log: slog.New(slog.DiscardHandler)}}
	var join []string
	for i := range len(f.nodes) {
		join = append(join, fmt.Sprintf("host%d:1", i))
	}
	n, err := newBootstrapper(FormConfig{Expect: f.expect, Join: join, File: file, Link: l})
	if err != nil {
		f.t.Fatal(err)
	}
	n.maxAddresses = len(f.nodes)
	n.addressCount = map[string]int{id: 1}
	return &foundingNode{bootstrapper: n, accepted: map[string]map[string]bool{}}
}

// check verifies that at most one cluster is founded, and that each of its founders accepted it.
func (f *founding) check(rt *rapid.T) {
	promised := map[string]Proposal{}
	for _, n := range f.nodes {
		if r := n.acceptedRecord(); r != nil {
			promised[n.link.Self().Node] = r.Proposal
		}
		onDisk, err := readRecord(n.file, n.link.Self().Node)
		if err != nil {
			f.t.Fatal(err)
		}
		if now := n.acceptedRecord(); (now == nil) != (onDisk == nil) || now != nil && (now.State != onDisk.State || !now.Proposal.equal(onDisk.Proposal)) {
			rt.Fatalf("node %s acts on %+v, and its file holds %+v", n.link.Self().Node, now, onDisk)
		}
	}
	one := ""
	for _, n := range f.nodes {
		r := n.acceptedRecord()
		if r == nil || r.State != stateFormed {
			continue
		}
		if one != "" && one != r.Proposal.Cluster {
			rt.Fatalf("two clusters were founded, %s and %s", short(one), short(r.Proposal.Cluster))
		}
		one = r.Proposal.Cluster
		for _, m := range r.Proposal.Servers {
			if p := promised[m.ID]; !p.equal(r.Proposal) {
				rt.Fatalf("node %s founds %s, and node %s has promised %q", n.link.Self().Node, short(one), m.ID, short(p.Cluster))
			}
		}
	}
	for _, n := range f.nodes {
		if r := n.acceptedRecord(); n.joined != "" && (n.joined != one || r != nil) {
			rt.Fatalf("node %s goes to cluster %s, while %q was founded, and it has promised %+v", n.link.Self().Node, short(n.joined), short(one), r)
		}
	}
}

// Despite any delay, loss, repetition or restart, nodes that expect a majority found at most one
// cluster. Each of its founders has accepted that proposal and no other.
func TestFoundingRule(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	all := memdir.New(t)
	property.Check(t, func(rt *rapid.T) {
		f := &founding{t: t, expect: 3}
		f.nodes = make([]*foundingNode, rapid.IntRange(3, 5).Draw(rt, "nodes"))
		dir, err := os.MkdirTemp(all, "")
		if err != nil {
			t.Fatal(err)
		}
		for i := range f.nodes {
			f.nodes[i] = f.open(filepath.Join(dir, fmt.Sprint(i)), fmt.Sprint(i))
		}
		for range 3 { // the interesting failures need several proposals
			rt.Repeat(map[string]func(*rapid.T){
				"": f.check, "one looks": f.lookOne, "all look": f.lookAll, "a call arrives": f.deliverOne, "calls arrive": f.deliverSome, "restart": f.restart,
			})
		}
	})
}

// Nodes that start together agree soon. After a long wait, a node asks about once a second.
func TestRetryAfter(t *testing.T) {
	var first time.Duration
	for try := range 4 {
		first += retryDelay(try, time.Second)
	}
	if first < 250*time.Millisecond || first > 750*time.Millisecond {
		t.Errorf("the first four pauses take %v, want about 0.5 s", first)
	}
	for _, try := range []int{19, 20, 1 << 30} {
		if d := retryDelay(try, time.Second); d < 500*time.Millisecond || d > 1500*time.Millisecond {
			t.Errorf("retryDelay(%d, 1s) = %v, want about 1 s", try, d)
		}
	}
}
