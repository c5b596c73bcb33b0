//go:build long

package server

import (
	"context"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// All catalogs grow at the same entry, so they can run out of space together, while small blobs
// still fit. No other voter would be a better leader then.
func TestLeaderStaysIfNoCatalogHasRoom(t *testing.T) {
	inZones(t, 1, inOneZone, func(z *zones) {
		lead, _, _ := z.roles()
		for _, n := range z.nodes {
			n.disk.setLogFault(simCatalogFull, time.Minute)
		}

		replica := lead.serving().n.replica
		listing := artifact.Listing{Path: "example.com/x", Versions: []string{"v1.0.0"}, Listed: time.Now()}
		z.inBackground(func(ctx context.Context) { _ = replica.Publisher.PublishListing(ctx, listing) })

		z.sleep(10 * time.Second) // until all nodes have each other's status
		_, before, _ := replica.Leader()
		z.sleep(40 * time.Second)
		if replica.WritesPaused() == nil {
			t.Error("the catalog has room, so the test checks nothing")
		}
		if _, after, _ := replica.Leader(); after != before {
			t.Errorf("the leader changed %d times in 40 s, want 0", after-before)
		}
		z.sleep(20 * time.Second)
	})
}

// A distant voter's status is seconds old, so in a busy cluster it never has the newest blobs.
func TestPriorityMovesLeaderOfBusyCluster(t *testing.T) {
	prefer := func(n *simNode) {
		if n.number == 1 {
			n.extra = append(n.extra, "--leader-priority", "1")
		}
	}
	inZones(t, 1, prefer, func(z *zones) {
		first, preferred := z.nodes[0], z.nodes[1]
		if lead := z.lead(); lead.node != first {
			if err := lead.n.replica.Handover.Transfer(z.t.Context(), first.serving().n.replica.ID()); err != nil {
				t.Error(err)
			}
		}

		for _, m := range z.add("m", 75, 1000) {
			z.get(first, harness.ArtifactPath(m, artifact.Zip))
			z.sleep(time.Second)
		}
		if got := z.lead().node; got != preferred {
			t.Errorf("%s leads, want %s", got.name, preferred.name)
		}
	})
}
