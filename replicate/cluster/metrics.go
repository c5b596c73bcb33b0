package cluster

import (
	"context"

	"modmirror/mirror/base/report/metric"
)

// Metrics returns the counters of the traffic with other nodes.
func (p Peers) Metrics() *metric.Set {
	set := new(metric.Set)
	peers := metric.OnScrape(set, func() (Peers, bool) { return p, true })

	peers.Counter("modmirror_cluster_bad_answers_total", "Malformed or mismatched responses from other nodes.",
		func(p Peers) float64 { return float64(p.badAnswers.Load()) })
	peers.Counters("modmirror_blobs_from_other_zones_total",
		"Blobs received from other zones: pulled by this node, or pushed to it before their commit.",
		[]string{"how"},
		func(p Peers, emit metric.Emit) {
			pulled, spread := p.FromOtherZones()
			emit(float64(pulled), "pulled")
			emit(float64(spread), "spread")
		})
	return set
}

// Metrics returns the cluster metrics. Each scrape computes a fresh [View].
func (o *Observer) Metrics() *metric.Set {
	set := new(metric.Set)
	view := metric.OnScrape(set, func() (View, bool) { return o.View(context.Background()), true })
	declareMemberMetrics(view)
	declareZoneMetrics(view)

	set.CounterFunc("modmirror_cluster_leader_changes_total", "Leader changes that this node has seen.",
		func() float64 {
			_, changes, _ := o.replica.Leader()
			return float64(changes)
		})

	view.Gauges("modmirror_cluster_round_trip_seconds",
		"Shortest recent round trip to a member; absent until it responds.", []string{"node"},
		func(_ View, emit metric.Emit) {
			for _, seen := range o.members.all() {
				if seen.Trip > 0 {
					emit(seen.Trip.Seconds(), seen.Name)
				}
			}
		})
	return set
}

func declareMemberMetrics(view *metric.Scraped[View]) {
	view.Flag("modmirror_cluster_has_leader", "1 if this node knows a leader.",
		func(v View) bool { return v.Leader != "" })
	view.Gauge("modmirror_cluster_lag_leaves",
		"Catalog changes by which this node lags the leader or, without a leader, the most advanced member.",
		func(v View) float64 { return float64(v.Committed - v.Seq) })

	view.Gauges("modmirror_cluster_members", "Members of the cluster, by role and whether they respond to this node.",
		[]string{"role", "alive"},
		func(v View, emit metric.Emit) {
			for role, voter := range map[string]bool{"voter": true, "nonvoter": false} {
				emit(v.countNodes(func(m MemberView) bool { return m.Voter == voter && m.Alive }), role, "true")
				emit(v.countNodes(func(m MemberView) bool { return m.Voter == voter && !m.Alive }), role, "false")
			}
		})

	view.Gauge("modmirror_cluster_failed_voters", "Voters that do not respond to this node, or cannot write.",
		func(v View) float64 { return float64(v.Quorum().Voters - v.Quorum().Writers()) })

	view.Gauge("modmirror_cluster_roots_differ",
		"Members whose catalog root differs from this node's at the same change.",
		func(v View) float64 { return v.countNodes(func(m MemberView) bool { return m.Roots == RootsDiffer }) })

	view.Gauges("modmirror_cluster_complete_timestamp_seconds",
		"Time up to which this node stores all committed artifacts; absent if unknown.", nil,
		func(v View, emit metric.Emit) {
			for _, m := range v.Nodes {
				if m.ID == v.From && !m.Complete.IsZero() {
					emit(metric.Timestamp(m.Complete))
				}
			}
		})
}

func (v View) countNodes(matches func(MemberView) bool) (n float64) {
	for _, m := range v.Nodes {
		if matches(m) {
			n++
		}
	}
	return n
}

func declareZoneMetrics(view *metric.Scraped[View]) {
	view.Gauges("modmirror_cluster_zone_complete_timestamp_seconds",
		"Time up to which a reachable node of the zone stores all committed artifacts; absent if unknown.",
		[]string{"zone"},
		func(v View, emit metric.Emit) {
			for _, z := range v.Zones {
				if !z.Complete.IsZero() {
					emit(metric.Timestamp(z.Complete), z.Zone)
				}
			}
		})

	view.Gauges("modmirror_cluster_zone_lag_leaves",
		"Catalog changes by which the zone's best reachable node lags the leader.", []string{"zone"},
		func(v View, emit metric.Emit) {
			for _, z := range v.Zones {
				if z.Lag != nil {
					emit(float64(*z.Lag), z.Zone)
				}
			}
		})

	view.Gauges("modmirror_cluster_zone_members", "Members of a zone, by whether they respond to this node.",
		[]string{"zone", "alive"},
		func(v View, emit metric.Emit) {
			for _, z := range v.Zones {
				emit(float64(z.Alive), z.Zone, "true")
				emit(float64(z.Nodes-z.Alive), z.Zone, "false")
			}
		})

	view.Gauges("modmirror_cluster_under_replicated_blobs",
		"Lower and upper bound of the committed blobs that are missing on a member or in a zone; absent if unknown.",
		[]string{"missing_in", "bound"},
		func(v View, emit metric.Emit) {
			bounds := map[string]Bound{"member": v.UnderReplicated.Members, "zone": v.UnderReplicated.Zones}
			for missingIn, b := range bounds {
				emit(float64(b.Least), missingIn, "least")
				if b.Most != nil {
					emit(float64(*b.Most), missingIn, "most")
				}
			}
		})
}
