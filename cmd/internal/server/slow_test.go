//go:build long

package server

import (
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// A node with a slow disk delays other nodes' clients once, by some seconds, and not while it
// reports itself as slow. When its disk recovers, it becomes an owner again.
func TestSlowDiskHoldsUpNobody(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 2, closeTogether, func(z *zones) {
		b1 := z.named("b1")
		slow := z.named("a2") // it does not vote
		owns := func(m module.Version) bool {
			t := b1.serving().n.cluster.Owners.Of(m.String())
			return len(t.Ahead) > 0 && t.Ahead[0].ID == slow.serving().n.replica.ID()
		}
		quick := func(what string, m module.Version, most time.Duration) {
			before, begin := z.askedBy("b"), time.Now()
			z.get(b1, harness.ArtifactPath(m, artifact.Zip))
			if took := time.Since(begin); took > most {
				t.Errorf("%s: it takes %v", what, took)
			}
			if own := z.askedBy("b") != before; own && owns(m) {
				t.Errorf("%s: b1 asks the upstream in the place of the owner", what)
			}
		}
		mods := z.addOwned(4, 1000, owns)
		quick("before", mods[0], 2*time.Second)
		slow.disk.setSlow(20 * time.Second)
		quick("the first time", mods[1], 8*time.Second)
		quick("then", mods[2], 2*time.Second)
		slow.disk.setSlow(0)
		z.awaits("a2 has its turns back", func() bool { return owns(mods[3]) })
		quick("after", mods[3], 2*time.Second)
	})
}

// A node that hears the leader but hardly any other node reports itself as slow. Its own requests
// still reach the others.
func TestBadlyConnected(t *testing.T) {
	inZones(t, 2, nil, func(z *zones) {
		bad, lead := z.named("a2"), z.lead().node
		z.awaits("a2 has turns", func() bool { return bad.serving().n.cluster.Speed.Slow() == nil })
		for _, o := range z.nodes {
			if o != bad && o != lead {
				z.net.setCut(o.ip, bad.ip, true)
			}
		}
		z.awaits("the leader hears that a2 is slow", func() bool {
			said, _, _ := lead.serving().n.members.LastStatus(bad.serving().n.replica.ID())
			return strings.Contains(said.Slow, "4 of 5 other nodes")
		})
	})
}

// A disk that stays slow is a problem on the other nodes too.
func TestSlowDiskIsReported(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 1, inOneZone, func(z *zones) {
		lead, slow, _ := z.roles()
		slow.disk.setSlow(2 * time.Second)
		for _, m := range z.add("m", 18, 1000) {
			z.get(lead, harness.ArtifactPath(m, artifact.Zip))
			z.sleep(20 * time.Second)
		}

		if got := z.problemsOn(lead); !strings.Contains(got, slow.label()+": writes to the disk have been slow") {
			t.Errorf("the problems are %q", got)
		}
		slow.disk.setSlow(0)
		z.awaits("the problem ends", func() bool { return z.problemsOn(lead) == "" })
	})
}
