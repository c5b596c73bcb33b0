//go:build long

package server

import (
	"math"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
)

// wanTrip is the simulated round-trip time between two zones. Everything else takes almost no
// simulated time, so the duration of a request is a count of its serial round trips.
const wanTrip = 200 * time.Millisecond

func farApart(n *simNode) {
	n.sim.net.setTrip(wanTrip)
	n.extra = append(n.extra, "--raft-profile", "wan")
}

// outsideLeaderZone returns a node with the given role that is not in the leader's zone.
func (z *zones) outsideLeaderZone(role string) *simNode {
	zone := z.lead().node.zone
	return z.nodes[slices.IndexFunc(z.nodes, func(n *simNode) bool { return n.role == role && n.zone != zone })]
}

// wantTrips requests paths one after another. It fails if one gets another status, or if together
// they take more than the given number of round trips.
func (z *zones) wantTrips(most float64, what string, n *simNode, status int, paths ...string) {
	z.t.Helper()

	begin := time.Now()
	for _, path := range paths {
		if a, _ := n.serving().ask(path); a.status != status || a.header.Get("Modmirror-Committed") != "" {
			z.t.Errorf("%s: %s: status %d %s, header %v; want %d, committed", what, path, a.status, a.reason(), a.header, status)
		}
	}

	got := math.Floor(2*float64(time.Since(begin))/float64(wanTrip)) / 2
	if got > most {
		z.t.Errorf("%s takes %v round trips between zones, want at most %v", what, got, most)
	}
}

func lookupPath(database string, m module.Version) string {
	return "/sumdb/" + database + "/lookup/" + m.String()
}

func TestRoundTripsOfColdRequests(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 2, farApart, func(z *zones) {
		time.Sleep(150 * time.Second) // unused connections are closed by now

		for _, test := range []struct {
			name                   string
			node                   *simNode
			first, next, zip, head float64
		}{
			{name: "voter", node: z.outsideLeaderZone(config.RoleVoter), first: 1, next: 1, zip: 2, head: 1},
			{name: "leader", node: z.lead().node, first: 2, next: 1, zip: 2, head: 1},
			{name: "replica", node: z.outsideLeaderZone(config.RoleReplica), first: 2, next: 2, zip: 3, head: 2},
		} {
			check := func(most float64, what, path string) {
				z.wantTrips(most, test.name+": "+what, test.node, http.StatusOK, path)
			}

			// The lookup commits a tree head that covers all versions.
			mods := z.add(test.name, 11, 1000)
			z.get(test.node, lookupPath(simDatabase, z.add(test.name+"-last", 1, 1000)[0]))
			z.awaitAll()

			check(0, "list", "/"+mods[0].Path+"/@v/list")
			check(0, "@latest", "/"+mods[0].Path+"/@latest")
			check(0, "lookup", lookupPath(simDatabase, mods[1]))
			z.wantTrips(0, test.name+": probes", test.node, http.StatusNotFound,
				"/"+mods[0].Path+"/pkg/@v/list", "/"+mods[0].Path+"/pkg/@v/v1.0.0.info")

			check(test.first, "first file", harness.ArtifactPath(mods[0], artifact.Info))
			check(test.next, "second file", harness.ArtifactPath(mods[0], artifact.Mod))
			check(test.zip, "zip", harness.ArtifactPath(mods[0], artifact.Zip))
			check(test.zip, "zip as first file", harness.ArtifactPath(mods[2], artifact.Zip))

			var clients sync.WaitGroup
			for _, m := range mods[3:] {
				clients.Go(func() { check(test.first, "file during other commits", harness.ArtifactPath(m, artifact.Mod)) })
				time.Sleep(wanTrip / 5)
			}
			clients.Wait()

			check(test.head, "lookup beyond the tree head", lookupPath(simDatabase, z.add(test.name+"-new", 1, 1000)[0]))
			check(test.first, "file beyond the tree head",
				harness.ArtifactPath(z.add(test.name+"-newer", 1, 1000)[0], artifact.Mod))

			z.awaitAll()
			for _, n := range z.nodes {
				l, err := n.serving().n.replica.Catalog.Listing(t.Context(), mods[0].Path)
				if err != nil || len(l.Versions) != 1 || l.Latest == nil {
					t.Errorf("%s has the listing %+v, %v; want the list and @latest", n.name, l, err)
				}
			}
		}
	})
}

// At the node that fetches it, a new private version takes as many round trips as a public one: one
// for the copies, and one for the commit.
func TestRoundTripsOfPrivateVersion(t *testing.T) {
	inZones(t, 1, func(n *simNode) {
		farApart(n)
		servePrivate(n)
	}, func(z *zones) {
		leader := z.lead().node
		z.get(leader, harness.ArtifactPath(z.add("first", 1, 1000)[0], artifact.Zip)) // opens the connections
		z.awaitAll()

		var owned []string
		for i := 0; len(owned) < 3; i++ {
			path := "corp.example/m" + strconv.Itoa(i)
			if len(leader.serving().n.cluster.Owners.Of(path+"@v1.0.0").Ahead) == 0 {
				owned = append(owned, path)
			}
		}

		for _, path := range owned {
			m := z.source.up.Add(path + "@v1.0.0\n-- go.mod --\nmodule " + path + "\n-- a.go --\npackage a\n")
			z.wantTrips(2, path, leader, http.StatusOK, harness.ArtifactPath(m, artifact.Zip))
		}
	})
}

func TestRoundTripsOfOwnSumDB(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	var key *simName
	withKey := func(n *simNode) {
		if key == nil {
			key = n.sim.newName("sum.corp.example", "", 0, t.Errorf)
		}
		farApart(n)
		n.installKey(key, key.pristine)
	}
	inZones(t, 1, withKey, func(z *zones) {
		n := z.outsideLeaderZone(config.RoleVoter)
		mods := z.add("m", 3, 1000)
		z.get(n, lookupPath(key.name, mods[2]))
		z.awaitAll()

		z.wantTrips(2, "lookup", n, http.StatusOK, lookupPath(key.name, mods[0]))
		z.wantTrips(2, "go.mod and lookup", n, http.StatusOK,
			harness.ArtifactPath(mods[1], artifact.Mod), lookupPath(key.name, mods[1]))
	})
}

func TestCrowdInDistantZonesFetchesOncePerZone(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 2, farApart, func(z *zones) {
		mods := z.add("m", 4, 1000)
		allowed := map[string]int{}
		for _, m := range mods {
			allowed[harness.ArtifactPath(m, artifact.Zip)] = 1
			allowed[harness.ArtifactPath(m, artifact.Mod)] = 3
			allowed[lookupPath(simDatabase, m)] = 3
			allowed["/"+m.Path+"/@v/list"] = 3
		}

		var clients sync.WaitGroup
		for path := range allowed {
			clients.Go(func() { z.all("abc", path) })
		}
		clients.Wait()
		z.awaitAll()

		requests := z.source.countPaths()
		for path, most := range allowed {
			if got := requests[path]; got < 1 || got > most {
				t.Errorf("the upstream got %d requests for %s, want 1 to %d", got, path, most)
			}
		}
		if got, want := z.fromAfar("a")+z.fromAfar("b")+z.fromAfar("c"), int64(2*len(mods)); got != want {
			t.Errorf("%d zips crossed between zones, want %d", got, want)
		}
	})
}

// A follower serves a version before the leader learns of the commit. If the follower is lost at
// that moment, together with the upstream, the other voters still have the version and its proof.
func TestVersionSurvivesFollowerThatServedItFirst(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 1, farApart, func(z *zones) {
		lead, follower := z.lead().node, z.outsideLeaderZone(config.RoleVoter)
		z.source.main.Grow(600)
		m := z.add("m", 1, 1000)[0]
		z.source.main.Grow(600) // no other record shares the version's tile
		z.get(follower, harness.ArtifactPath(z.add("warm", 1, 1000)[0], artifact.Mod))
		z.awaitAll()

		third := z.nodes[3-lead.number-follower.number]
		z.net.setCut(lead.ip, third.ip, true)
		z.net.setCut(follower.ip, third.ip, true)
		z.get(follower, harness.ArtifactPath(m, artifact.Mod))
		if _, err := lead.serving().n.replica.Catalog.Manifest(t.Context(), m); err == nil {
			t.Error("the leader applied the commit before the follower responded; want the reverse order")
		}

		z.source.set(func() { z.source.down = true })
		follower.fail(true)
		lead.fail(true)
		z.net.setCut(lead.ip, third.ip, false)
		lead.start()

		z.awaits("the former leader and the third voter have the version", func() bool {
			_, err := third.serving().n.replica.Catalog.Manifest(t.Context(), m)
			return err == nil && lead.serving() != nil
		})
		z.get(third, harness.ArtifactPath(m, artifact.Mod))
		z.awaits("the third voter proves the record", func() bool {
			a, _ := third.serving().ask(lookupPath(simDatabase, m))
			return a.status == http.StatusOK
		})
	})
}

func TestDistantLeaderThatIsStarting(t *testing.T) {
	inZones(t, 1, farApart, func(z *zones) {
		// A pattern with a host takes precedence over the node's own handler.
		var refused atomic.Bool
		lead := z.lead()
		lead.n.cluster.Raft.Link.Handle("POST "+lead.node.ip+"/v1/publish",
			http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				refused.Store(true)
				http.NotFound(w, r)
			}))

		z.get(z.outsideLeaderZone(config.RoleVoter), harness.ArtifactPath(z.add("m", 1, 1000)[0], artifact.Mod))
		if !refused.Load() {
			t.Error("the follower did not request the route that a starting node lacks")
		}
	})
}

// The leader's zone fetches all zips. If it cannot, the other zones do, also for its own clients.
func TestDistantZonesFetchForFailingLeaderZone(t *testing.T) {
	portal := func(status int) func(*zones, *simNode) {
		return func(z *zones, n *simNode) { z.source.set(func() { z.source.portal[n.ip] = status }) }
	}

	for name, fail := range map[string]func(*zones, *simNode){
		"login page":           portal(http.StatusOK),
		"forbidden":            portal(http.StatusForbidden),
		"unreachable upstream": func(z *zones, n *simNode) { z.net.setCut(n.ip, simUpstream, true) },
		"slow disk":            func(_ *zones, n *simNode) { n.disk.setSlow(20 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			inZones(t, 1, farApart, func(z *zones) {
				lead, follower := z.lead().node, z.outsideLeaderZone(config.RoleVoter)
				fail(z, lead)
				defer lead.disk.setSlow(0)

				for _, m := range z.add("first", 4, 1000) {
					z.get(follower, harness.ArtifactPath(m, artifact.Zip))
				}
				if name == "login page" {
					return // a node does not detect this as an outage, so its own clients get the error
				}

				z.awaits("the leader gives up its fetches", func() bool {
					return len(lead.serving().n.cluster.Owners.Local("any key").Ahead) > 0
				})

				z.awaits("each duty has exactly one working node", func() bool {
					third := z.nodes[3-lead.number-follower.number]
					for i := range 64 {
						has := func(n *simNode) bool { return n.serving().n.cluster.Owners.HasDuty(strconv.Itoa(i)) }
						if has(lead) || has(follower) == has(third) {
							return false
						}
					}
					return true
				})

				mods := z.add("later", 2, 1000)
				z.wantTrips(20, "zip", follower, http.StatusOK, harness.ArtifactPath(mods[0], artifact.Zip))
				z.wantTrips(20, "the failing zone's client", lead, http.StatusOK,
					"/"+mods[1].Path+"/@v/list", harness.ArtifactPath(mods[1], artifact.Mod))
			})
		})
	}
}

func TestVersionIsNotCommittedWithTilesOnOneNode(t *testing.T) {
	passThrough := func(n *simNode) { n.extra = append(n.extra, "--on-quorum-loss", config.LossPassThrough) }
	inZones(t, 1, passThrough, func(z *zones) {
		lead := z.lead()
		for _, n := range z.nodes {
			// A pattern with a host takes precedence over the node's own handler.
			n.serving().n.cluster.Raft.Link.Handle("POST "+n.ip+"/v1/hold/{size}",
				http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					w.WriteHeader(http.StatusServiceUnavailable)
				}))
		}

		m := z.add("m", 1, 1000)[0]
		a, _ := lead.ask(harness.ArtifactPath(m, artifact.Mod))
		if got := a.header.Get("Modmirror-Committed"); a.status != http.StatusOK || got != "false" {
			t.Errorf("got status %d and Modmirror-Committed %q, want 200 and false", a.status, got)
		}
		if _, err := lead.n.replica.Catalog.Manifest(t.Context(), m); !artifact.IsAbsent(err) {
			t.Errorf("read the manifest: %v, want none", err)
		}
	})
}
