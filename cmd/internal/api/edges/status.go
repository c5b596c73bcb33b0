package edges

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate/catalog"
)

// The states of an [Edge].
const (
	Current = "current"
	// Behind means that the edge is polling, but is late in applying new rules or uploading its
	// ledger.
	Behind = "behind"
	// Silent means that the edge has not polled for a minute, so it may be enforcing outdated
	// rules.
	Silent = "silent"
	// Stopped means that the edge's instances have reported a shutdown.
	Stopped = "stopped"
	// Unused means that no edge has used the token yet.
	Unused = "unused"
)

// Edge is the combined state of all edge processes, called instances, that share one token. It is
// visible to every client.
type Edge struct {
	Name    string `json:"name"`
	State   string `json:"state"`
	Running int    `json:"running"` // number of instances that are actively polling
	Silent  int    `json:"silent"`  // number of instances that stopped polling in the last hour
	// Seen is the time of the last poll. It is zero if the edge has not polled since the nodes
	// started.
	Seen time.Time `json:"seen,omitzero"`
	// Lag is how long the edge's rules may have been out of date, in seconds.
	Lag int64 `json:"lag"`
	// Backlog is how far the edge is behind in uploading its ledger, in seconds.
	Backlog int64 `json:"backlog"`
	// Hits counts the requests that the instances have served locally since they started.
	Hits     int64    `json:"hits"`
	Misses   int64    `json:"misses"`
	Versions []string `json:"versions"` // the releases of the running instances
	// Outdated counts the running instances that speak an older protocol, and so may not allow and
	// refuse the same versions as the centre.
	Outdated int `json:"outdated,omitzero"`
}

// HitRate formats the percentage of requests that the edge served locally. It returns "none" if
// there were no requests.
func (e Edge) HitRate() string {
	if e.Hits+e.Misses == 0 {
		return "none"
	}
	return fmt.Sprintf("%d%%", 100*e.Hits/(e.Hits+e.Misses))
}

// LagText formats e.Lag as a duration, or returns "none" if it is zero.
func (e Edge) LagText() string {
	if e.Lag == 0 {
		return "none"
	}
	return (time.Duration(e.Lag) * time.Second).String()
}

// String describes e in one line, without its name.
func (e Edge) String() string {
	text := e.State
	if e.State == Unused {
		return text
	}

	if e.Running > 0 {
		text += fmt.Sprintf(", %d running", e.Running)
	}
	if e.Running > 0 && e.Silent > 0 {
		text += fmt.Sprintf(", %d silent", e.Silent)
	}
	if e.Outdated > 0 {
		text += fmt.Sprintf(", %d too old to give all answers of the centre (upgrade the edge)", e.Outdated)
	}

	if e.State != Stopped {
		text += ", lag " + e.LagText()
	}
	if e.Running > 0 && e.Backlog > 0 {
		text += fmt.Sprintf(", ledger %v late", time.Duration(e.Backlog)*time.Second)
	}
	return text + ", hit rate " + e.HitRate()
}

// edgeTokens returns the valid tokens for edges, ordered by name.
func (s *Server) edgeTokens(ctx context.Context) ([]catalog.Token, error) {
	all, err := s.config.Replica.Catalog.Tokens(ctx)
	all = slices.DeleteFunc(all, func(t catalog.Token) bool { return !t.Edge || t.Expired(time.Now()) })
	slices.SortFunc(all, func(a, b catalog.Token) int { return strings.Compare(a.Name, b.Name) })
	return all, err
}

// List returns the state of every edge, whichever node it polls. It waits up to a second for the
// other nodes.
func (s *Server) List(ctx context.Context) (all []Edge) {
	// An error means that the catalog is damaged, which is reported as a separate problem.
	tokens, _ := s.edgeTokens(ctx)
	if len(tokens) > 0 {
		s.gather(ctx)
	}
	for _, t := range tokens {
		all = append(all, summarize(t, s.roster.instancesOf(t.Name), time.Since(s.roster.started)))
	}
	return all
}

const (
	maxVersions = 4
	// graceSeconds is how many seconds an edge may lag in applying rules or uploading its ledger
	// before it is reported as behind.
	graceSeconds = 10
)

// summarize returns the combined state of all edge instances that use token t. The uptime argument
// is how long this node has been running.
func summarize(t catalog.Token, instances []lastPoll, uptime time.Duration) Edge {
	summary := Edge{Name: t.Name, State: Current, Versions: []string{}}
	if len(instances) == 0 {
		summary.State = Unused
		if !t.Used.IsZero() {
			// The token was used in the past, but no poll is known since this node started.
			summary.State = Silent
			summary.Lag = int64(uptime / time.Second)
			summary.Backlog = summary.Lag
		}
		return summary
	}

	newest := slices.MaxFunc(instances, func(a, b lastPoll) int { return a.at.Compare(b.at) })
	summary.Seen = newest.at.UTC().Truncate(time.Second)
	for _, instance := range instances {
		summary.Hits += instance.Hits
		summary.Misses += instance.Misses
		if instance.Stopped {
			continue
		}
		if instance.Age > silentAfter {
			summary.Silent++
			continue
		}

		summary.Running++
		summary.Lag = max(summary.Lag, instance.Behind)
		summary.Backlog = max(summary.Backlog, instance.Backlog)
		summary.Versions = append(summary.Versions, instance.Version)
		if instance.Protocol < rules.Protocol {
			summary.Outdated++
		}
	}

	slices.Sort(summary.Versions)
	summary.Versions = slices.Compact(summary.Versions)
	summary.Versions = summary.Versions[:min(len(summary.Versions), maxVersions)]

	switch {
	case summary.Running == 0 && newest.Stopped:
		summary.State = Stopped
	case summary.Running == 0:
		age := int64(newest.Age / time.Second)
		summary.State = Silent
		summary.Lag = age + newest.Behind
		summary.Backlog = age + newest.Backlog
	case max(summary.Lag, summary.Backlog) > graceSeconds:
		summary.State = Behind
	}
	return summary
}

// Warnings returns a message for each edge whose recent downloads may be missing from the ledger.
func (s *Server) Warnings(ctx context.Context) []string { return warningsOf(s.List(ctx)) }

func warningsOf(edges []Edge) (all []string) {
	for _, e := range edges {
		late := time.Duration(e.Backlog) * time.Second
		if e.State == Silent {
			all = append(all, fmt.Sprintf("edge %s: silent for at least %v, so its newest rows are missing; "+
				"if it is gone, revoke its token", e.Name, late))
		} else if e.Backlog > graceSeconds {
			all = append(all, fmt.Sprintf("edge %s: its rows have not arrived for %v; see its log", e.Name, late))
		}
	}
	return all
}

// Metrics returns cluster-wide metrics for each edge, labelled with the name of its token.
func (s *Server) Metrics() *metric.Set {
	set := new(metric.Set)
	edges := metric.OnScrape(set, func() ([]Edge, bool) { return s.List(context.Background()), true })
	gauge := func(name, help string, value func(Edge) (v float64, known bool)) {
		edges.Gauges(name, help, []string{"edge"}, func(all []Edge, emit metric.Emit) {
			for _, e := range all {
				if v, known := value(e); known {
					emit(v, e.Name)
				}
			}
		})
	}

	gauge("modmirror_edges_running", "Edges with this token that have polled within a minute.",
		func(e Edge) (float64, bool) { return float64(e.Running), true })
	gauge("modmirror_edges_lag_seconds",
		"Time for which an edge may have lacked newer rules, or its ledger has not arrived.",
		func(e Edge) (float64, bool) { return float64(max(e.Lag, e.Backlog)), true })
	gauge("modmirror_edges_hit_ratio", "Share of requests that the edges with this token have answered themselves.",
		func(e Edge) (float64, bool) {
			requests := e.Hits + e.Misses
			return float64(e.Hits) / float64(requests), requests > 0
		})
	return set
}
