package web

import (
	"fmt"

	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/units"
	"modmirror/mirror/web/layout"
)

// summary returns the overall state of the mirror, and a headline about its most serious problem.
// It claims that new versions are fetched only if there is no problem at all.
func (c Cluster) summary() (layout.State, string) {
	quorum, unreachable := c.Voters/2+1, c.countUnreachable()
	withoutQuorum := "Stored modules are served, but this node cannot commit: "
	if c.PassThrough && c.countAffected(problem.UpstreamDown) == 0 {
		withoutQuorum = "Stored modules and new public versions are served, but this node cannot commit: "
	}

	switch {
	case c.NotReady != "":
		return layout.Bad, "This node is not ready: " + c.NotReady + "."
	case c.OthersMayCommit:
		return layout.Bad, "Stored modules are served, but this node has no working link to the leader or to a quorum."
	case c.Problems.Has(problem.Quorum) && c.Alive < quorum:
		return layout.Bad, withoutQuorum + fmt.Sprintf("%d of %s respond, and %d are needed.",
			c.Alive, units.Count(c.Voters, "voter"), quorum)
	case c.Problems.Has(problem.Quorum) && c.Alive-c.ReadOnly < quorum:
		return layout.Bad, withoutQuorum + "too few voters can write."
	case c.Problems.Has(problem.Quorum):
		return layout.Bad, withoutQuorum + "the cluster has no leader."
	case c.Problems.Has(problem.Policy):
		return layout.Bad, "Versions are refused, because the policy cannot be loaded."
	}

	state, cutOff := c.problemState(), c.countAffected(problem.UpstreamDown)
	switch {
	case cutOff > 0 && cutOff >= c.nodeCount()-unreachable:
		return state, "The upstream is unreachable. Only stored modules are served."
	case cutOff > 0:
		return state, fmt.Sprintf("%d of %d nodes cannot reach the upstream. Stored modules are served.", cutOff, c.nodeCount())
	case c.WriteError != "":
		return state, "Stored modules are served, but this node cannot store new versions: " + c.WriteError + "."
	case len(c.Problems) > 0 && unreachable > 0:
		return state, fmt.Sprintf("%d of %s %s not respond. Stored modules are served, and %s.",
			unreachable, units.Count(c.nodeCount(), "node"), plural(unreachable, "does", "do"), c.toleranceClause())
	case len(c.Problems) > 0:
		return state, fmt.Sprintf("Stored modules are served, but %s %s attention.",
			units.Count(len(c.Problems), "problem"), plural(len(c.Problems), "needs", "need"))
	case c.nodeCount() <= 1:
		return layout.OK, "This mirror is healthy: stored modules are served" + c.fetchClause() + "."
	}
	return layout.OK, fmt.Sprintf("All %s%s are healthy: stored modules are served%s, and %s.",
		units.Count(c.nodeCount(), "node"), c.zonesClause(), c.fetchClause(), c.toleranceClause())
}

// problemState returns the state of a cluster with problems. A node that is out of service only
// degrades it, because the others take over.
func (c Cluster) problemState() layout.State {
	for _, p := range c.Problems {
		if p.Kind.Severity() == problem.Critical && p.Kind != problem.Unreachable && p.Kind != problem.NotReady {
			return layout.Bad
		}
	}
	return layout.Warn
}

// countAffected returns how many nodes have a problem of the given kind.
func (c Cluster) countAffected(kind problem.Kind) (nodes int) {
	for _, p := range c.Problems {
		if p.Kind == kind {
			nodes += len(p.Nodes)
		}
	}
	return nodes
}

func (c Cluster) countUnreachable() (nodes int) {
	for _, z := range c.Zones {
		for _, n := range z.Nodes {
			if n.Unreachable {
				nodes++
			}
		}
	}
	return nodes
}

func (c Cluster) nodeCount() (n int) {
	for _, z := range c.Zones {
		n += len(z.Nodes)
	}
	return n
}

func (c Cluster) fetchClause() string {
	if c.Offline {
		return ", nothing is fetched (offline mode)"
	}
	return ", new versions are fetched"
}

// toleranceClause describes how many more voters may fail.
func (c Cluster) toleranceClause() string {
	spare := max(c.Alive-c.ReadOnly-c.Unlinked-(c.Voters/2+1), 0)
	switch {
	case spare == 0 && c.Alive < c.Voters:
		return "another voter failure would lose the quorum"
	case spare == 0:
		return "one voter failure would lose the quorum"
	case c.Alive < c.Voters:
		return "the cluster tolerates " + units.Count(spare, "more voter failure")
	default:
		return "the cluster tolerates " + units.Count(spare, "voter failure")
	}
}

func (c Cluster) zonesClause() string {
	if len(c.Zones) < 2 {
		return ""
	}
	return fmt.Sprintf(" in %d zones", len(c.Zones))
}

// health summarizes the state of a zone's nodes.
func (z Zone) health() (layout.State, string) {
	healthy, unreachable := 0, 0
	worst := layout.OK
	for _, n := range z.Nodes {
		worst = max(worst, n.State)
		switch {
		case n.Unreachable:
			unreachable++
		case n.State == layout.OK:
			healthy++
		}
	}

	switch {
	case unreachable == len(z.Nodes):
		return layout.Bad, "unreachable"
	case healthy == len(z.Nodes):
		return layout.OK, "healthy"
	}
	return min(worst, layout.Warn), fmt.Sprintf("%d of %d healthy", healthy, len(z.Nodes))
}

func plural(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}
