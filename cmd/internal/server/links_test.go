//go:build long

package server

import (
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/replicate"
)

// inOneZone puts a node next to the others, so that Raft has its short timeouts.
func inOneZone(n *simNode) { n.zone = "a" }

// roles returns the leader and the followers of three nodes.
func (z *zones) roles() (lead, x, y *simNode) {
	lead = z.lead().node
	return lead, z.nodes[(lead.number+1)%3], z.nodes[(lead.number+2)%3]
}

// problemsOn returns the problems that modmirror cluster status prints on a node.
func (z *zones) problemsOn(n *simNode) string {
	return strings.Join(n.serving().n.cluster.Observer.View(z.t.Context()).Problems, "\n")
}

// A node that has been cut off for long ends every request at once, whether the others still reach
// it or not. The times are simulated.
func TestCutOffNodeWaitsForNothing(t *testing.T) {
	for _, tt := range []struct {
		name, loss string
		oneWay     bool
	}{
		{"both ways", config.LossFail, false},
		{"both ways, pass-through", config.LossPassThrough, false},
		{"cannot dial", config.LossFail, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var key *simName
			edit := func(n *simNode) {
				inOneZone(n)
				servePrivate(n)
				if key == nil {
					key = n.sim.newName("sum.corp.example", "", 0, t.Errorf)
				}
				n.installKey(key, key.pristine)
				n.sim.loss = tt.loss
			}
			inZones(t, 1, edit, func(z *zones) {
				lead, cut, other := z.roles()
				sumDB := "/sumdb/" + key.name
				mods := z.add("m", 3, 1000)
				stored, elsewhere, unknown := mods[0], mods[1], mods[2]
				z.get(lead, harness.ArtifactPath(stored, artifact.Zip))
				z.get(cut, sumDB+"/lookup/"+stored.String())
				z.awaitAll()

				for _, n := range []*simNode{lead, other} {
					z.net.blockDials(cut.ip, n.ip)
					if !tt.oneWay {
						z.net.blockDials(n.ip, cut.ip)
					}
				}
				z.get(lead, harness.ArtifactPath(elsewhere, artifact.Zip))
				z.get(lead, sumDB+"/lookup/"+elsewhere.String())
				z.sleep(time.Minute)

				node := cut.serving().n
				if node.replica.QuorumLost().IsZero() {
					t.Error("the node has not noticed that it lost the quorum")
				}

				atOnce := func(what string, do func()) {
					begin := time.Now()
					if do(); time.Since(begin) > time.Second {
						t.Errorf("%s takes %v", what, time.Since(begin))
					}
				}
				ask := func(path string, want int) {
					atOnce(path, func() {
						if a, _ := cut.serving().ask(path); a.status != want {
							t.Errorf("%s: %d, want %d: %s", path, a.status, want, a.body)
						}
					})
				}
				public, arrived := http.StatusServiceUnavailable, http.StatusServiceUnavailable
				if tt.loss == config.LossPassThrough {
					public = http.StatusOK
				}
				if tt.oneWay { // the log still arrives
					arrived = http.StatusOK
				}

				ask(harness.ArtifactPath(stored, artifact.Zip), http.StatusOK)
				ask("/"+stored.Path+"/@v/list", http.StatusOK)
				ask("/"+stored.Path+"/@latest", http.StatusOK)
				ask("/"+unknown.Path+"/@v/list", http.StatusOK)
				ask(sumDB+"/latest", http.StatusOK)
				ask(sumDB+"/tile/8/0/000.p/2", arrived)
				ask(sumDB+"/lookup/"+elsewhere.String(), arrived)
				ask(sumDB+"/lookup/"+unknown.String(), http.StatusServiceUnavailable)
				ask(harness.ArtifactPath(unknown, artifact.Mod), public)
				ask(harness.ArtifactPath(unknown, artifact.Zip), public)
				ask(harness.ArtifactPath(z.source.tagPrivate(1, 1), artifact.Zip), http.StatusServiceUnavailable)
				ask("/readyz", http.StatusOK)
				ask("/readyz?writes", http.StatusServiceUnavailable)
				if tt.oneWay { // only peers have this zip, so it comes from the upstream
					ask(harness.ArtifactPath(elsewhere, artifact.Zip), http.StatusOK)
				}

				// The operator API and unknown tokens wait in these two places.
				atOnce("Sync", func() { _ = node.cluster.Raft.Sync(z.t.Context()) })
				atOnce("a proposal", func() {
					now := time.Now().Truncate(time.Second)
					listing := artifact.Listing{Path: "example.com/x", Versions: []string{"v1.0.0"}, Listed: now}
					if err := node.replica.Publisher.PublishListing(z.t.Context(), listing); !errors.Is(err, artifact.ErrNoQuorum) {
						t.Errorf("PublishListing = %v, want ErrNoQuorum", err)
					}
				})

				z.net.heal()
				z.awaitAll()
			})
		})
	}
}

// Between datacenters, Raft takes long to give up a leader. A tile does not wait for that.
func TestCutOffIsNoticedBeforeElectionEnds(t *testing.T) {
	inZones(t, 1, func(n *simNode) { n.extra = append(n.extra, "--raft-profile", "wan") }, func(z *zones) {
		lead, cut, other := z.roles()
		for _, n := range []*simNode{lead, other} {
			z.net.setCut(cut.ip, n.ip, true)
			z.net.setCut(n.ip, cut.ip, true)
		}

		z.sleep(14 * time.Second) // two status requests have timed out
		if err := cut.serving().n.replica.CutOff(); err == nil {
			t.Error("the node does not know that it is cut off")
		}
		if err := other.serving().n.replica.CutOff(); err != nil {
			t.Errorf("the other follower: %v", err)
		}
		z.net.heal()
		z.awaitAll()
	})
}

// Each broken link is a problem on every node, until it is repaired.
func TestBrokenLinkShowsOnEveryNode(t *testing.T) {
	inZones(t, 1, inOneZone, func(z *zones) {
		lead, x, y := z.roles()
		for _, tt := range []struct {
			name    string
			blocked [][2]*simNode
			writes  int // of x
		}{
			{"a follower cannot dial", [][2]*simNode{{x, lead}, {x, y}}, http.StatusServiceUnavailable},
			{"a follower cannot dial the leader", [][2]*simNode{{x, lead}}, http.StatusServiceUnavailable},
			{"the leader cannot dial a follower", [][2]*simNode{{lead, x}}, http.StatusServiceUnavailable},
			{"one way between followers", [][2]*simNode{{x, y}}, http.StatusOK},
			{"both ways between followers", [][2]*simNode{{x, y}, {y, x}}, http.StatusOK},
			{"a follower cannot be dialed", [][2]*simNode{{lead, x}, {y, x}}, http.StatusServiceUnavailable},
		} {
			for _, link := range tt.blocked {
				z.net.blockDials(link[0].ip, link[1].ip)
			}
			z.sleep(25 * time.Second)

			for _, n := range z.nodes {
				if got := z.problemsOn(n); !strings.Contains(got, "cannot reach the internal port") && !strings.Contains(got, "does not respond") {
					t.Errorf("%s: the problems on %s are %q", tt.name, n.name, got)
				}
				if got := z.problemsOn(n); strings.Contains(got, "committed") || strings.Contains(got, "cluster recover") {
					t.Errorf("%s: the cluster commits, but %s says %q", tt.name, n.name, got)
				}
				z.wantQuorum(n, "no more may fail")
			}
			if a := z.get(tt.blocked[0][0], "/metrics"); !strings.Contains(string(a.body), `modmirror_problems{kind="link"} 1`) {
				t.Errorf("%s: the metrics have no broken link", tt.name)
			}
			if a, _ := x.serving().ask("/readyz?writes"); a.status != tt.writes {
				t.Errorf("%s: /readyz?writes: %d, want %d", tt.name, a.status, tt.writes)
			}

			z.net.heal()
			z.awaits("no node has a problem", func() bool {
				return !slices.ContainsFunc(z.nodes, func(n *simNode) bool { return z.problemsOn(n) != "" })
			})
		}

		// Raft would keep this leader, although no other node can send it a proposal.
		z.net.blockDials(x.ip, lead.ip)
		z.net.blockDials(y.ip, lead.ip)
		z.awaits("another node leads", func() bool { return x.serving().n.replica.IsActiveLeader() || y.serving().n.replica.IsActiveLeader() })
		z.get(x, harness.ArtifactPath(z.add("m", 1, 1000)[0], artifact.Zip))
		z.net.heal()
		z.awaitAll()
	})
}

// A cluster logs no error and blames no cause under load, when its connections are reset, and when
// its nodes restart. It warns once of a node that stays away.
func TestHealthyClusterLogsNoError(t *testing.T) {
	inZones(t, 1, inOneZone, func(z *zones) {
		logged := func(pattern string) (lines []string) {
			z.trace.mu.Lock()
			defer z.trace.mu.Unlock()
			re := regexp.MustCompile(pattern)
			return slices.DeleteFunc(slices.Clone(z.trace.lines), func(l string) bool { return !re.MatchString(l) })
		}
		load := func(mods []module.Version, meanwhile func()) {
			var g sync.WaitGroup
			for i, m := range mods {
				g.Go(func() { z.nodes[i%3].serving().ask(harness.ArtifactPath(m, artifact.Zip)) })
				meanwhile()
			}
			g.Wait()
			z.awaitAll()
		}

		load(z.add("calm", 9, 1000), func() { z.sleep(20 * time.Millisecond) })
		load(z.add("reset", 9, 1000), func() {
			z.sleep(30 * time.Millisecond)
			z.net.resetPeers()
		})
		for _, n := range z.nodes {
			n.stop()
			n.start()
			z.awaitAll()
		}
		if lines := logged(`level=ERROR|error=|was refused|damaged|a node does not respond`); len(lines) > 0 {
			t.Errorf("the logs have:\n%s", strings.Join(lines, "\n"))
		}

		_, x, _ := z.roles()
		x.fail(true)
		z.sleep(time.Minute)
		if lines := logged(`level=WARN msg="a node does not respond`); len(lines) != 2 {
			t.Errorf("want one warning on each of the other nodes, got:\n%s", strings.Join(lines, "\n"))
		}
	})
}

// A snapshot that ends at a barrier raises the applied index of only the leader. The followers
// count neither as slow nor as lacking a change.
func TestBarrierLeavesNoNodeBehind(t *testing.T) {
	edit := func(n *simNode) {
		inOneZone(n)
		n.edit = func(c *replicate.Config) { c.SnapshotThreshold, c.SnapshotInterval = 1, time.Second }
	}
	inZones(t, 1, edit, func(z *zones) {
		lead, x, _ := z.roles()
		x.stop()
		x.edit = nil // it takes no snapshots
		x.start()
		z.awaitAll()

		if err := lead.serving().n.cluster.Raft.Settle(z.t.Context()); err != nil {
			t.Error(err)
		}
		z.sleep(15 * time.Second)
		ahead, _ := lead.serving().n.replica.Catalog.Applied(z.t.Context())
		if behind, _ := x.serving().n.replica.Catalog.Applied(z.t.Context()); behind >= ahead {
			t.Errorf("the follower has applied entry %d, and the leader %d; want less", behind, ahead)
		}

		if err := x.serving().n.cluster.Speed.Slow(); err != nil {
			t.Errorf("the follower is slow: %v", err)
		}
		if late := lead.serving().n.cluster.Confirm(z.t.Context()); len(late) > 0 {
			t.Errorf("Confirm = %v", late)
		}
	})
}
