package web

import (
	"testing"

	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/web/layout"
)

// The sentence about the mirror's state reports the most serious condition.
func TestSentence(t *testing.T) {
	edit := func(nodes int, f func(*Cluster)) Cluster {
		c := healthy(nodes)
		if f != nil {
			f(&c)
		}
		return c
	}
	kill := func(c *Cluster) {
		n := &c.Zones[1].Nodes[0]
		n.Unreachable, n.State = true, layout.Bad
		c.Alive--
		c.Problems = problem.List{{Kind: problem.Unreachable}}
	}
	has := func(kind problem.Kind, nodes ...string) func(*Cluster) {
		return func(c *Cluster) { c.Problems = problem.List{{Kind: kind, Nodes: nodes}} }
	}
	one := Cluster{Self: "a", Leader: "a", Voters: 1, Alive: 1, Zones: []Zone{{Nodes: []Node{{ID: "a"}}}}}
	alone := func(f func(*Cluster)) Cluster { c := one; f(&c); return c }
	for _, c := range []struct {
		c     Cluster
		state layout.State
		text  string
	}{
		{one, layout.OK, "This mirror is healthy: stored modules are served, new versions are fetched."},
		{alone(func(c *Cluster) { c.Offline = true }), layout.OK, "This mirror is healthy: stored modules are served, nothing is fetched (offline mode)."},
		{alone(func(c *Cluster) { c.NotReady = "about to stop" }), layout.Bad, "This node is not ready: about to stop."},
		{alone(func(c *Cluster) { c.WriteError = "the disk is full" }), layout.Warn, "Stored modules are served, but this node cannot store new versions: the disk is full."},
		{edit(3, nil), layout.OK, "All 3 nodes in 2 zones are healthy: stored modules are served, new versions are fetched, and the cluster tolerates 1 voter failure."},
		{edit(5, nil), layout.OK, "All 5 nodes in 2 zones are healthy: stored modules are served, new versions are fetched, and the cluster tolerates 2 voter failures."},
		{edit(3, kill), layout.Warn, "1 of 3 nodes does not respond. Stored modules are served, and another voter failure would lose the quorum."},
		{edit(5, kill), layout.Warn, "1 of 5 nodes does not respond. Stored modules are served, and the cluster tolerates 1 more voter failure."},
		{edit(5, func(c *Cluster) { kill(c); c.Unlinked = 1 }), layout.Warn, "1 of 5 nodes does not respond. Stored modules are served, and another voter failure would lose the quorum."},
		{edit(3, func(c *Cluster) { c.OthersMayCommit = true; has(problem.Quorum)(c) }), layout.Bad, "Stored modules are served, but this node has no working link to the leader or to a quorum."},
		{edit(3, func(c *Cluster) { c.Alive = 1; has(problem.Quorum)(c) }), layout.Bad, "Stored modules are served, but this node cannot commit: 1 of 3 voters respond, and 2 are needed."},
		{edit(3, func(c *Cluster) { c.PassThrough = true; has(problem.Quorum)(c) }), layout.Bad, "Stored modules and new public versions are served, but this node cannot commit: the cluster has no leader."},
		{edit(3, has(problem.Quorum)), layout.Bad, "Stored modules are served, but this node cannot commit: the cluster has no leader."},
		{edit(3, has(problem.UpstreamDown, "a", "b", "c")), layout.Warn, "The upstream is unreachable. Only stored modules are served."},
		{edit(3, has(problem.UpstreamDown, "a")), layout.Warn, "1 of 3 nodes cannot reach the upstream. Stored modules are served."},
		{edit(3, has(problem.Policy)), layout.Bad, "Versions are refused, because the policy cannot be loaded."},
		{edit(3, has("a kind of a newer release")), layout.Warn, "Stored modules are served, but 1 problem needs attention."},
		{edit(3, has(problem.OwnSumDBFork)), layout.Bad, "Stored modules are served, but 1 problem needs attention."},
	} {
		if state, text := c.c.summary(); state != c.state || text != c.text {
			t.Errorf("%s %q,\nwant %s %q", state, text, c.state, c.text)
		}
	}
}

func TestHealthOfZone(t *testing.T) {
	ok, warn, bad, dead := Node{}, Node{State: layout.Warn}, Node{State: layout.Bad}, Node{State: layout.Bad, Unreachable: true}
	for _, c := range []struct {
		nodes []Node
		state layout.State
		text  string
	}{
		{[]Node{ok, ok}, layout.OK, "healthy"}, {[]Node{ok, warn}, layout.Warn, "1 of 2 healthy"}, {[]Node{ok, dead}, layout.Warn, "1 of 2 healthy"}, {[]Node{dead, dead}, layout.Bad, "unreachable"}, {[]Node{bad, ok, ok}, layout.Warn, "2 of 3 healthy"},
	} {
		if state, text := (Zone{Nodes: c.nodes}).health(); state != c.state || text != c.text {
			t.Errorf("%v: %s %q, want %s %q", c.nodes, state, text, c.state, c.text)
		}
	}
}
