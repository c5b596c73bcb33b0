//go:build long

package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/cluster"
)

// newZonedSite makes a cluster of three, two of which are in the zone "eu" and one in "us".
func newZonedSite(t *testing.T) *harness.Cluster {
	s := harness.NewCluster(t, 3)
	for i, zone := range []string{"eu", "eu", "us"} {
		s.Nodes[i].Extra = []string{"--zone", zone}
	}
	return s
}

// zoneIn returns the entry of a zone in a view.
func zoneIn(v cluster.View, name string) (z cluster.ZoneView) {
	if i := slices.IndexFunc(v.Zones, func(z cluster.ZoneView) bool { return z.Zone == name }); i >= 0 {
		return v.Zones[i]
	}
	return z
}

// isWhole reports whether, in a view, every zone has all recent commits and has advanced since
// begin.
func isWhole(v cluster.View, begin time.Time) bool {
	for _, z := range v.Zones {
		if !z.Complete.After(begin) || !(cli.ClusterView{View: v}).IsNow(z.Complete) || !z.Least.After(begin) || z.Lag == nil || *z.Lag != 0 {
			return false
		}
	}
	return len(v.Zones) == 2 && v.UnderReplicated.Members.String() == "0 blobs" && v.UnderReplicated.Zones.String() == "0 blobs"
}

// conditions says which statements about a view are true.
type conditions map[string]bool

// waitConditions waits for a view of n in which all conditions are true. A timeout names the others.
func waitConditions(s *harness.Cluster, n *harness.Node, of func(cluster.View) conditions) (v cluster.View) {
	s.T.Helper()
	var unmet conditions
	poll.WaitFor(s.T, "the view of "+n.Name, func() bool {
		v = s.View(n)
		unmet = of(v)
		maps.DeleteFunc(unmet, func(_ string, met bool) bool { return met })
		return len(unmet) == 0
	}, func() string {
		view, _ := json.MarshalIndent(v, "", " ")
		return fmt.Sprintf("not true: %q\n%s", slices.Sorted(maps.Keys(unmet)), view)
	})
	return v
}

// oneZoneMatters is the problem that such a site reports from the start.
var oneZoneMatters = []string{"zone eu has 2 of 3 voters: its loss stops commits"}

// Every node reports each zone's progress, the traffic between the zones and their agreement. It
// does so before, during and after the loss of a zone.
func TestZonesInView(t *testing.T) {
	t.Parallel()
	s := newZonedSite(t)
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	begin := time.Now()
	if _, err := s.Download(s.Nodes[0].URL, harness.App); err != nil {
		t.Fatal(err)
	}
	for _, n := range s.Nodes {
		v := waitConditions(s, n, func(v cluster.View) conditions {
			all := func(ok func(cluster.MemberView) bool) bool {
				return !slices.ContainsFunc(v.Nodes, func(m cluster.MemberView) bool { return !ok(m) })
			}
			return conditions{
				"all zones are complete":       isWhole(v, begin),
				"only the zone eu is reported": slices.Equal(v.Problems, oneZoneMatters),
				"traffic flows both ways":      len(v.WAN) == 2,

				"all roots agree":                  all(func(m cluster.MemberView) bool { return m.Roots == cluster.RootsAgree }),
				"all nodes count leader changes":   all(func(m cluster.MemberView) bool { return m.LeaderChanges != nil }),
				"all disks have a size and work":   all(func(m cluster.MemberView) bool { return m.Total > 0 && m.Disk == "ok" }),
				"all nodes have scanned for blobs": all(func(m cluster.MemberView) bool { return m.Looked != nil }),
			}
		})
		for _, w := range v.WAN {
			if w.From == w.To || w.Raft+w.Control == 0 || w.Raft < 0 || w.Blobs < 0 {
				t.Errorf("%s sees %+v", n.Name, w)
			}
		}
		if zoneIn(v, "eu").Nodes != 2 || zoneIn(v, "us").Nodes != 1 || zoneIn(v, "eu").Leads == zoneIn(v, "us").Leads {
			t.Errorf("%s sees %+v", n.Name, v.Zones)
		}
	}
	loseAndRestartZone(s)
}

// loseAndRestartZone stops the zone "us", commits a version, and starts the zone again.
func loseAndRestartZone(s *harness.Cluster) {
	t := s.T
	lost := s.Nodes[2]
	lost.Kill()
	away := time.Now()
	s.WaitView(s.Nodes[0], "loss of the zone", func(v cluster.View) bool { return zoneIn(v, "us").Alive == 0 && v.Leader != "" })
	s.WaitFor("download without the zone", func() bool { // two of the three nodes must ack its blobs
		_, err := s.Download(s.Nodes[0].URL, "module app\n\ngo 1.21\n\nrequire example.com/hello v1.1.0\n")
		return err == nil
	}, lost.Output)
	v := waitConditions(s, s.Nodes[0], func(v cluster.View) conditions {
		us, err := client.FindMember(v, lost.Name)
		eu := zoneIn(v, "eu")
		return conditions{
			"the lost node is listed":          err == nil,
			"the lost node lags":               us.Lag != nil && *us.Lag > 0,
			"eu is ahead of the lost node":     eu.Complete.After(us.Complete),
			"eu has advanced since the loss":   eu.Complete.After(away),
			"eu is complete up to this moment": (cli.ClusterView{View: v}).IsNow(eu.Complete),
		}
	})
	us, _ := client.FindMember(v, lost.Name)
	if us.Complete.IsZero() || !zoneIn(v, "us").Complete.IsZero() || !zoneIn(v, "us").Least.Equal(us.Complete) {
		t.Errorf("the lost node is complete through %v, its zone through %v, the other through %v", us.Complete, zoneIn(v, "us").Complete, zoneIn(v, "eu").Complete)
	}
	if most := v.UnderReplicated.Members.Most; most == nil || *most == 0 || v.UnderReplicated.Zones.Most == nil || *v.UnderReplicated.Zones.Most == 0 {
		t.Errorf("blobs in too few places: %v, in too few zones: %v", v.UnderReplicated.Members, v.UnderReplicated.Zones)
	}
	out, err := s.RunClusterCommand(s.Nodes[0], "status")
	if err == nil || !strings.Contains(out, "zone us: 1 node, 0 alive, 1 voter; complete: not known; lacks at most ") || !strings.Contains(out, "\neu    n1    ") {
		t.Errorf("cluster status, %v:\n%s", err, out)
	}
	back := time.Now()
	s.StartNodes(lost)
	for _, n := range s.Nodes {
		s.WaitView(n, "all zones complete again", func(v cluster.View) bool { return isWhole(v, back) && slices.Equal(v.Problems, oneZoneMatters) })
	}
	zonesInStatus(s, lost, back)
}

// zonesInStatus checks the same facts in a node's public status.
func zonesInStatus(s *harness.Cluster, n *harness.Node, begin time.Time) {
	var st api.Status
	if err := json.Unmarshal([]byte(s.WantStatus(n.Process, "/status", 200)), &st); err != nil {
		s.T.Fatal(err)
	}
	if st.Member == nil || !st.Member.Complete.After(begin) || st.Member.Lag == nil || *st.Member.Lag != 0 || len(st.Zones) != 2 {
		s.T.Errorf("status: member %+v, zones %+v", st.Member, st.Zones)
	}
	metrics := s.WantStatus(n.Process, "/metrics", 200)
	for _, series := range []string{`modmirror_cluster_zone_members{alive="true",zone="eu"} 2`, `modmirror_cluster_zone_lag_leaves{zone="eu"} 0`,
		`modmirror_cluster_under_replicated_blobs{bound="most",missing_in="zone"} 0`, "modmirror_cluster_roots_differ 0", "modmirror_blobs_missing_seconds 0",
		`modmirror_peer_wan_bytes_total{from="eu",kind="blobs",to="us"} `, "modmirror_cluster_leader_changes_total "} {
		if !strings.Contains(metrics, "\n"+series) {
			s.T.Errorf("no %s", series)
		}
	}
	for _, name := range []string{"modmirror_cluster_complete_timestamp_seconds ", `modmirror_cluster_zone_complete_timestamp_seconds{zone="us"} `} {
		i := strings.Index(metrics, "\n"+name)
		var at float64
		if _, err := fmt.Sscan(metrics[max(i, 0)+1+len(name):], &at); i < 0 || err != nil || at < float64(begin.Unix()) || at > float64(time.Now().Unix()+1) {
			s.T.Errorf("%s%v (%v), and it began at %d", name, at, err, begin.Unix())
		}
	}
}
