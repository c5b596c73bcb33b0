package cluster

import (
	"context"
	"net/http/httptest"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Alerts and dashboards of operators depend on the names and labels of metrics, and on series that are absent while nothing is known.
func TestMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		well := Status{MemberView: MemberView{Seq: 7, Blobs: 7, Ready: "ok", Writes: "ok"}, ActiveLeader: true, Lease: time.Second}
		f := &fakeReplica{fakeCluster: &fakeCluster{}, lead: "a1", holds: 5, roots: map[string]bool{"a1": true}}
		f.add("self", 0, Status{})
		f.add("a1", 0, well)
		f.add("b1", 0, well)
		f.rows[0].Voter = true
		f.seen[1].Trip, f.seen[1].Sent = 20*time.Millisecond, time.Now()
		f.seen[2].Healthy = false
		f.seen[2].Parsed, f.seen[2].At = nil, time.Time{}
		o := &Observer{members: f.members(), replica: f, level: f.Level, nodes: f, commitTime: f.TimeAt, rootsAgree: f.Agrees, self: func(context.Context) Status {
			return Status{MemberView: MemberView{Alive: true, Seen: time.Now(), Seq: 5, Blobs: 5, Missing: 1}}
		}}
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(o.Metrics())
		w := httptest.NewRecorder()
		promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.HTTPErrorOnError}).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
		const want = `modmirror_cluster_failed_voters 0
modmirror_cluster_has_leader 1
modmirror_cluster_lag_leaves 2
modmirror_cluster_leader_changes_total 0
modmirror_cluster_members{alive="false",role="nonvoter"} 1
modmirror_cluster_members{alive="false",role="voter"} 0
modmirror_cluster_members{alive="true",role="nonvoter"} 1
modmirror_cluster_members{alive="true",role="voter"} 1
modmirror_cluster_roots_differ 0
modmirror_cluster_round_trip_seconds{node="a1"} 0.02
modmirror_cluster_under_replicated_blobs{bound="least",missing_in="member"} 1
modmirror_cluster_under_replicated_blobs{bound="least",missing_in="zone"} 1
modmirror_cluster_zone_complete_timestamp_seconds{zone="a"} 9.46684799e+08
modmirror_cluster_zone_lag_leaves{zone="a"} 0
modmirror_cluster_zone_lag_leaves{zone="s"} 2
modmirror_cluster_zone_members{alive="false",zone="a"} 0
modmirror_cluster_zone_members{alive="false",zone="b"} 1
modmirror_cluster_zone_members{alive="false",zone="s"} 0
modmirror_cluster_zone_members{alive="true",zone="a"} 1
modmirror_cluster_zone_members{alive="true",zone="b"} 0
modmirror_cluster_zone_members{alive="true",zone="s"} 1
`
		if got := regexp.MustCompile(`(?m)^#.*\n`).ReplaceAllString(w.Body.String(), ""); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	})
}
