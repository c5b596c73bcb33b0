package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/base/units"
)

// Problem is a persistent fault that a node has detected. It is visible to all clients.
type Problem struct {
	Kind string `json:"kind"` // short identifier, used as a metric label
	Text string `json:"text"` // what is wrong and how to fix it
}

// reportedProblems returns the problems that reachable members report. Each distinct problem is
// listed once, prefixed with the names of the affected members.
func reportedProblems(v View) (out []string) {
	names := map[string][]string{}
	for _, m := range v.Nodes {
		if !m.Alive {
			continue
		}
		for _, p := range m.Problems {
			if names[p.Text] == nil && p.Kind == "bucket-owner" {
				// List this problem first, because fixing it also resolves others that it causes.
				out = slices.Insert(out, 0, p.Text)
			} else if names[p.Text] == nil {
				out = append(out, p.Text)
			}
			names[p.Text] = append(names[p.Text], m.Name)
		}
	}

	for i, text := range out {
		out[i] = strings.Join(names[text], ", ") + ": " + text
	}
	return out
}

// zoneRisks returns a warning for each zone whose loss would cost the cluster its quorum. It
// returns none for a single-zone cluster, or with --voters 1.
func zoneRisks(v View) (out []string) {
	zones, voters := map[string]bool{}, map[string]int{}
	for _, m := range v.Nodes {
		zones[m.Zone] = true
		if m.Voter {
			voters[m.Zone]++
		}
	}
	if len(zones) < 2 || v.Wanted < 2 {
		return nil
	}

	q := v.Quorum()
	for _, zone := range slices.Sorted(maps.Keys(voters)) {
		if q.Voters-voters[zone] < q.needed() {
			out = append(out, fmt.Sprintf("zone %s has %d of %s: its loss stops commits",
				cmp.Or(zone, "(none)"), voters[zone], units.Count(q.Voters, "voter")))
		}
	}
	return out
}

// maxClockSkew is how far the clocks of nodes may differ before it is a problem.
const maxClockSkew = time.Minute

// clockProblem returns a message if the newest timestamp in the catalog is more than maxClockSkew
// ahead of this node's clock. Otherwise it returns "".
func clockProblem(catalog, now time.Time) string {
	ahead := catalog.Sub(now).Round(time.Second)
	if ahead <= maxClockSkew {
		return ""
	}
	return fmt.Sprintf("the newest time of the catalog, %s, is %s ahead of this node's clock: set the clocks of all nodes",
		catalog.Format(time.RFC3339), ahead)
}

// problems returns a message for the operator about each problem that the view shows.
func problems(v View) (out []string) {
	if v.Leader == "" {
		out = append(out, "there is no leader: nothing new is committed")
	}
	q := v.Quorum()
	if q.Voters > 0 && q.Alive < q.Voters {
		out = append(out, q.String())
	}
	out = append(out, zoneRisks(v)...)

	for _, m := range v.Nodes {
		health := m.Health()
		switch {
		case health == Unreachable:
			out = append(out, fmt.Sprintf("%s does not answer: %s", m.Name, m.Error))
		case m.Roots == RootsDiffer:
			out = append(out, fmt.Sprintf("%s has a different catalog than %s: their roots differ at the same change",
				m.Name, v.NameOf(v.From)))
		case health == NotReady:
			out = append(out, fmt.Sprintf("%s: %s", m.Name, m.Ready))
		case health == ReadOnly:
			out = append(out, fmt.Sprintf("%s takes no new artifacts: %s", m.Name, m.Writes))
		}

		if m.Alive && m.Silent != "" {
			out = append(out, fmt.Sprintf("%s does not fetch, its upstream is silent: %s", m.Name, m.Silent))
		}
		if m.Alive && m.MissingFor != nil && *m.MissingFor > lagWarningAge {
			out = append(out, fmt.Sprintf("%s lacks %s since %s",
				m.Name, units.Count(m.Missing, "blob"), Roughly(*m.MissingFor)))
		}
	}
	out = append(out, reportedProblems(v)...)

	for _, z := range v.Zones {
		known := v.Leader != "" && z.Alive > 0 && !z.Complete.IsZero()
		if known && v.At.Sub(z.Complete) > lagWarningAge {
			out = append(out, fmt.Sprintf("zone %s is complete only through %s",
				cmp.Or(z.Zone, "-"), z.Complete.Format(time.RFC3339)))
		}
	}
	return out
}

// lagWarningAge is how long a blob may be missing before that is reported as a problem. It is
// generous because large zips take minutes on a slow link.
const lagWarningAge = 30 * time.Minute

// Roughly formats d as a whole number of a single unit, such as 45m or 3d.
func Roughly(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%dd", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return fmt.Sprintf("%ds", max(d, 0)/time.Second)
}
