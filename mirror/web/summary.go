package web

import (
	"fmt"

	"modmirror/mirror/base/units"
	"modmirror/mirror/web/layout"
)

// summary returns the overall state of the mirror, and a summary for the user. If there are
// several problems, the summary describes the most serious one.
func (c Cluster) summary() (layout.State, string) {
	quorum := c.Voters/2 + 1
	unreachable, unhealthy := c.countUnhealthy()

	switch {
	case c.NotReady != "":
		return layout.Bad, "This node is not ready: " + c.NotReady + "."
	case c.Voters > 0 && c.Alive < quorum:
		return layout.Bad, fmt.Sprintf("Stored modules are served, but new versions are not committed: %d of %s answer, "+
			"and %d are needed.", c.Alive, units.Count(c.Voters, "voter"), quorum)
	case c.Leader == "":
		return layout.Bad, "Stored modules are served, but new versions are not committed: the cluster has no leader."
	case c.WriteError != "":
		return layout.Warn, "Stored modules are served, but this node cannot store new versions: " + c.WriteError + "."
	case unreachable > 0:
		return layout.Warn, fmt.Sprintf("%d of %s %s not answer. Stored modules are served%s, and %s.",
			unreachable, units.Count(c.nodeCount(), "node"), plural(unreachable, "does", "do"),
			c.fetchClause(), c.toleranceClause())
	case unhealthy > 0:
		return layout.Warn, fmt.Sprintf("%d of %s %s attention. Stored modules are served%s.",
			unhealthy, units.Count(c.nodeCount(), "node"), plural(unhealthy, "needs", "need"), c.fetchClause())
	case len(c.Problems) > 0:
		return layout.Warn, "Stored modules are served" + c.fetchClause() + ", but there are problems."
	case c.nodeCount() <= 1:
		return layout.OK, "This mirror is healthy: stored modules are served" + c.fetchClause() + "."
	}
	return layout.OK, fmt.Sprintf("All %s%s are healthy: stored modules are served%s, and %s.",
		units.Count(c.nodeCount(), "node"), c.zonesClause(), c.fetchClause(), c.toleranceClause())
}

// countUnhealthy counts the unreachable nodes, and the reachable ones that are not healthy.
func (c Cluster) countUnhealthy() (unreachable, unhealthy int) {
	for _, z := range c.Zones {
		for _, n := range z.Nodes {
			if n.Unreachable {
				unreachable++
			} else if n.State != layout.OK {
				unhealthy++
			}
		}
	}
	return unreachable, unhealthy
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
	spare := c.Alive - (c.Voters/2 + 1)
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
