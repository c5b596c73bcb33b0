package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/units"
	"modmirror/replicate/cluster"
)

// unknown is printed in place of a value that no node has reported, where 0 would be misleading.
const unknown = "-"

// ClusterView formats a view of the cluster for a terminal.
type ClusterView struct {
	cluster.View
	screen screen
}

// Print writes the output of modmirror cluster status.
func (v ClusterView) Print(w io.Writer) error {
	switch {
	case !v.screen.brief:
		v.line(w, "cluster %s, term %d, as %s sees it", cmp.Or(v.Cluster, "(forming)"), v.Term, v.NameOf(v.From))
	case len(v.Problems) > 0:
		v.line(w, "the cluster has %s, as %s sees it", units.Count(len(v.Problems), "problem"), v.NameOf(v.From))
	default:
		v.line(w, "the cluster is healthy, as %s sees it", v.NameOf(v.From))
	}

	v.line(w, "%s", v.Quorum())
	if l := v.Level; len(l.Waits) > 0 {
		v.line(w, "feature level %d; %d is waiting for: %s", l.Now, l.Newest, strings.Join(l.Waits, ", "))
	}
	if r := v.Level.Rollback; r != nil {
		v.line(w, "a rollback is %s", r)
	}
	for _, p := range v.Problems {
		v.screen.println(w, "! ", p)
	}

	if !v.screen.brief {
		v.printZones(w)
	}
	v.printNodes(w)
	return nil
}

func (v ClusterView) line(w io.Writer, format string, args ...any) {
	v.screen.println(w, "", fmt.Sprintf(format, args...))
}

func printMembers(w io.Writer, members []cluster.MemberView) error {
	tw := newTable(w)
	fmt.Fprintln(tw, "NAME\tID\tROLE\tZONE\tADDRESS")
	for _, m := range members {
		fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\n", m.Name, m.ID, m.Suffrage(), cmp.Or(m.Zone, "-"), m.Address)
	}
	return tw.Flush()
}

// printZones writes each zone's state and incoming traffic, and the blobs with too few copies.
func (v ClusterView) printZones(w io.Writer) {
	for _, z := range v.Zones {
		line := fmt.Sprintf("zone %s: %s, %d alive, %s",
			cmp.Or(z.Zone, unknown), units.Count(z.Nodes, "node"), z.Alive, units.Count(z.Voters, "voter"))
		if z.Leads {
			line += ", leads"
		}
		line += "; complete: " + v.Until(z.Complete)
		if z.Nodes > 1 && !v.IsNow(z.Least) {
			line += fmt.Sprintf(", %s: %s", z.LeastNode, v.Until(z.Least))
		}
		v.line(w, "%s; lacks %s", line, z.Lacks)
		for _, t := range z.WAN {
			v.line(w, "  from zone %s: %s of blobs, %s of control, %s of raft",
				cmp.Or(t.From, unknown), disk.Size(t.Blobs), disk.Size(t.Control), disk.Size(t.Raft))
		}
	}

	u := v.UnderReplicated
	if u != nil && (u.Members.Most == nil || *u.Members.Most > 0) {
		v.line(w, "not on every node: %s; not in every zone: %s", u.Members, u.Zones)
	}
}

func (v ClusterView) printNodes(w io.Writer) {
	columns := v.columns()
	table := [][]string{columns}
	for _, m := range v.Nodes {
		cells := v.cells(m)
		var row []string
		for _, column := range columns {
			row = append(row, cmp.Or(cells[column], unknown))
		}
		table = append(table, row)
	}
	v.screen.printTable(w, table)
}

func (v ClusterView) columns() []string {
	hasZones := slices.ContainsFunc(v.Nodes, func(m cluster.MemberView) bool { return m.Zone != "" })
	switch {
	case v.screen.brief && hasZones:
		return strings.Fields("NAME ZONE ROLE STATE LAG MISSING FREE VERSION")
	case v.screen.brief:
		return strings.Fields("NAME ROLE STATE LAG MISSING FREE VERSION")
	case v.screen.wraps:
		return strings.Fields("NAME ZONE ROLE STATE LAG MISSING FREE VERSION ADDRESS APPLIED COMPLETE ROOTS SCRUBBED TREE")
	}
	return strings.Fields("ZONE NAME ROLE ADDRESS APPLIED LAG MISSING COMPLETE ROOTS FREE SCRUBBED TREE VERSION STATE")
}

// cells returns the values of a member, by column.
func (v ClusterView) cells(m cluster.MemberView) map[string]string {
	cells := map[string]string{
		"ZONE":     m.Zone,
		"NAME":     m.Name,
		"ROLE":     m.Suffrage(),
		"ADDRESS":  m.Address,
		"APPLIED":  v.applied(m),
		"LAG":      v.Lag(m),
		"MISSING":  v.Missing(m),
		"COMPLETE": v.completeColumn(m.Complete),
		"ROOTS":    m.Roots,
		"SCRUBBED": v.age(m.Scrubbed),
		"TREE":     v.trees(m),
		"VERSION":  m.Version,
		"STATE":    v.state(m),
	}

	if m.Total > 0 || m.Free > 0 {
		cells["FREE"] = disk.Size(int64(m.Free))
	}
	if v.screen.brief {
		cells["STATE"] = v.briefState(m)
	}
	return cells
}

// IsNow reports whether t is so recent that it is printed as "now".
func (v ClusterView) IsNow(t time.Time) bool { return cluster.IsCurrent(v.At, t) }

// completeColumn formats t for the COMPLETE column. A node is complete through time t if it has
// replicated all data committed before t.
func (v ClusterView) completeColumn(t time.Time) string {
	switch {
	case t.IsZero():
		return unknown
	case v.IsNow(t):
		return "now"
	}
	return t.UTC().Format(time.RFC3339)
}

// Until formats the time up to which a node has replicated all data. The result fits into a
// sentence: "now", "not known" or "through TIME".
func (v ClusterView) Until(t time.Time) string {
	s := v.completeColumn(t)
	switch s {
	case unknown:
		return "not known"
	case "now":
		return s
	default:
		return "through " + s
	}
}

func (v ClusterView) age(t time.Time) string {
	if t.IsZero() {
		return unknown
	}
	return cluster.Roughly(v.At.Sub(t))
}

func (ClusterView) applied(m cluster.MemberView) string {
	if m.Seen.IsZero() {
		return unknown
	}
	return fmt.Sprint(m.Applied)
}

// Lag formats the number of catalog changes that a member has yet to apply.
func (ClusterView) Lag(m cluster.MemberView) string {
	if m.Lag == nil {
		return unknown
	}
	return fmt.Sprint(*m.Lag)
}

// Missing formats the number, size and age of the blobs that a member lacks.
func (ClusterView) Missing(m cluster.MemberView) string {
	if m.Seen.IsZero() {
		return unknown
	}

	out := fmt.Sprint(m.Missing)
	if m.Missing > 0 && m.MissingBytes != nil {
		out += ", " + disk.Size(*m.MissingBytes)
	}
	if m.Missing > 0 && m.MissingFor != nil {
		out += ", " + cluster.Roughly(*m.MissingFor)
	}
	return out
}

func (ClusterView) state(m cluster.MemberView) string {
	health := m.Health()
	switch {
	case health == cluster.Unreachable && m.Seen.IsZero():
		return "unreachable"
	case health == cluster.Unreachable:
		return "unreachable since " + m.Seen.UTC().Format(time.RFC3339)
	case health == cluster.NotReady:
		return m.Ready
	case health == cluster.ReadOnly:
		return "serves; no new artifacts: " + m.Writes
	case m.Silent != "":
		return "serves; does not fetch, its upstream is unreachable"
	case len(m.Problems.OfNodes()) > 0:
		return "serves; " + units.Count(len(m.Problems.OfNodes()), "problem")
	}
	return "ok"
}

// briefState leaves the reason to the list of problems.
func (v ClusterView) briefState(m cluster.MemberView) string {
	health := m.Health()
	switch {
	case health == cluster.Unreachable && m.Seen.IsZero():
		return cluster.StateName(problem.Unreachable)
	case health == cluster.Unreachable:
		return cluster.StateName(problem.Unreachable) + " for " + v.age(m.Seen)
	case health == cluster.NotReady:
		return cluster.StateName(problem.NotReady)
	case health == cluster.ReadOnly:
		return cluster.StateName(problem.ReadOnly)
	case m.Silent != "":
		return cluster.StateName(problem.UpstreamDown)
	}
	return v.state(m)
}

// trees formats the size of each checksum database's tree, and when it was last confirmed.
func (v ClusterView) trees(m cluster.MemberView) string {
	var out []string
	for _, h := range m.Heads {
		s := fmt.Sprint(h.Size)
		if !h.Checked.IsZero() {
			s += " (" + v.age(h.Checked) + ")"
		}
		out = append(out, s)
	}
	return cmp.Or(strings.Join(out, ", "), unknown)
}
