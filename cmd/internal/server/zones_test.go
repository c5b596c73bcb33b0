//go:build long

package server

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/store/upkeep"
)

// fromAfar counts the blobs that a zone has received from other zones.
func (z *zones) fromAfar(zone string) (n int64) {
	for _, node := range z.nodes {
		if l := node.serving(); l != nil && node.zone == zone {
			pulled, spread := l.n.storage.peers.FromOtherZones()
			n += pulled + spread
		}
	}
	return n
}

// closeTogether puts the zones in one datacenter, so that each key has one owner in the cluster.
func closeTogether(n *simNode) { n.sim.net.setTrip(100 * time.Microsecond) }

// Each blob enters each zone once, whether clients ask all nodes at once or only one.
func TestOneTransferAZone(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 3, nil, func(z *zones) {
		mods := z.add("m", 24, 100_000)
		var wg sync.WaitGroup
		for i, m := range mods {
			path := harness.ArtifactPath(m, artifact.Zip)
			if i%2 == 0 {
				wg.Go(func() { z.all("abc", path) })
			} else {
				wg.Go(func() { z.get(z.nodes[i%len(z.nodes)], path) })
			}
		}
		wg.Wait()
		z.awaitAll()
		total := int64(0)
		for _, zone := range []string{"a", "b", "c"} {
			n := z.fromAfar(zone)
			total += n
			fetchesZips := zone == z.lead().node.zone
			if (n == 0) != fetchesZips || n > int64(len(mods)) {
				t.Errorf("%d blobs came to zone %s out of others", n, zone)
			}
		}
		// On a busy machine, a voter may be so slow that a second voter is sent the copy too. Both
		// then have the blob.
		if must := int64(2 * len(mods)); total < must || total > must+must/8 {
			t.Errorf("%d blobs came out of one zone to another, of %d that must come to two zones each", total, len(mods))
		}
	})
}

// If clients ask all nodes at once, the cluster asks the upstream once.
func TestOneFetchACluster(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 3, closeTogether, func(z *zones) {
		var paths []string
		for _, m := range z.add("m", 4, 1000) {
			z.source.up.Alias(m.Path, "main", m.Version)
			for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
				paths = append(paths, harness.ArtifactPath(m, k))
			}
			paths = append(paths, "/"+m.Path+"/@v/list", "/"+m.Path+"/@latest", "/"+m.Path+"/@v/main.info")
		}
		z.source.up.Reset()
		var wg sync.WaitGroup
		for _, path := range paths {
			wg.Go(func() { z.all("abc", path) })
		}
		wg.Wait()
		for _, path := range paths {
			n := z.source.up.Count(path)
			cameWithZip := n == 0 && strings.HasSuffix(path, ".mod")
			if n != 1 && !cameWithZip {
				t.Errorf("the upstream is asked %d times for %s", n, path)
			}
		}
	})
}

// If clients look a record up at all nodes at once, the cluster asks the checksum database once for
// it and for each of its tiles. A zone that is cut off asks by itself.
func TestOneLookupACluster(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 3, closeTogether, func(z *zones) {
		lookup := func(m module.Version) string { return "/sumdb/" + simDatabase + "/lookup/" + m.Path + "@" + m.Version }
		first, rest, last := z.add("first", 1, 1000)[0], z.add("m", 4, 1000), z.add("last", 1, 1000)[0]
		z.source.countPaths()
		z.all("abc", lookup(first))
		for path, n := range z.source.countPaths() {
			if n != 1 && !strings.HasSuffix(path, "/supported") && !strings.HasSuffix(path, "/latest") {
				t.Errorf("the database is asked %d times for %s", n, path)
			}
		}
		var wg sync.WaitGroup
		for _, m := range rest {
			wg.Go(func() { z.all("abc", lookup(m)) })
		}
		wg.Wait()
		asked := z.source.countPaths()
		for _, m := range rest {
			if n := asked[lookup(m)]; n != 1 {
				t.Errorf("the database is asked %d times for the record of %s", n, m)
			}
		}
		z.cutOff("c")
		z.all("abc", lookup(last))
		if n := z.source.countPaths()[lookup(last)]; n < 2 {
			t.Errorf("the database is asked %d times for a record, by a cluster and a zone that is cut off", n)
		}
		z.net.heal()
	})
}

// A zone that is cut off asks the upstream itself, once for all its nodes.
func TestZoneCutOffFetches(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	passing := func(n *simNode) { n.extra = append(n.extra, "--on-quorum-loss", config.LossPassThrough) }
	inZones(t, 3, passing, func(z *zones) {
		z.cutOff("c")
		m := z.add("m", 1, 1000)[0]
		z.noticed("c", false)
		z.source.up.Reset()
		path := harness.ArtifactPath(m, artifact.Mod)
		z.all("c", path)
		if n := z.source.up.Count(path); n < 1 || n > 3 { // without a commit, each node fetches for its own clients
			t.Errorf("the upstream is asked %d times for %s", n, path)
		}
		z.all("ab", path)
		z.net.heal()
		z.awaitAll()
	})
}

// If the upstream stops answering one node, other nodes fetch in its place after a few failures,
// also for its own clients. When the upstream answers again, the node fetches again.
func TestUpstreamFallsSilent(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 2, closeTogether, func(z *zones) {
		a1, b1 := z.named("a1"), z.named("b1")
		owns := func(m module.Version) bool {
			t := b1.serving().n.cluster.Owners.Of(m.String())
			return len(t.Ahead) > 0 && t.Ahead[0].ID == a1.serving().n.replica.ID()
		}
		quick := func(what string, n *simNode, m module.Version, most time.Duration) {
			begin := time.Now()
			z.get(n, harness.ArtifactPath(m, artifact.Mod))
			if took := time.Since(begin); took > most {
				t.Errorf("%s: %s takes %v", what, n.name, took)
			}
		}
		mods := z.addOwned(7, 100, owns)
		z.net.setCut(a1.ip, simUpstream, true)
		var wg sync.WaitGroup
		for _, m := range mods[:3] {
			wg.Go(func() { quick("a request that the owner already has", b1, m, 12*time.Second) })
		}
		wg.Wait()
		for _, n := range z.nodes {
			z.awaits(n.name+" says that a1 does not fetch", func() bool {
				return strings.Contains(strings.Join(n.serving().n.cluster.Observer.View(t.Context()).Problems, "\n"), "a1.1 does not fetch")
			})
		}
		quick("a silent upstream of the owner", b1, mods[3], 2*time.Second)
		quick("one's own silent upstream", a1, mods[4], 2*time.Second)
		time.Sleep(2 * time.Minute) // its retries fail meanwhile
		quick("it is still silent", b1, mods[5], 2*time.Second)
		z.net.setCut(a1.ip, simUpstream, false)
		z.awaits("all know that a1 fetches again", func() bool {
			return a1.serving().n.sources.router.Outage("") == nil && owns(mods[6]) && !slices.ContainsFunc(z.nodes, func(n *simNode) bool {
				h, _, ok := n.serving().n.members.LastStatus(a1.serving().n.replica.ID())
				return n != a1 && !(ok && h.Fetches)
			})
		})
		before := z.askedBy("a")
		quick("it answers again", b1, mods[6], 2*time.Second)
		if z.askedBy("a") == before {
			t.Error("a1 does not fetch what it owns")
		}
	})
}

// If a zone gets only login pages or 403 from the upstream, these answers do not count for other
// zones.
func TestZoneBehindAPortal(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	for _, status := range []int{http.StatusOK, http.StatusForbidden} {
		inZones(t, 1, closeTogether, func(z *zones) {
			z.source.set(func() { z.source.portal[z.named("a1").ip] = status })
			for _, m := range z.add("m", 12, 100) {
				z.all("bc", "/"+m.Path+"/@v/list")
				z.get(z.named("b1"), harness.ArtifactPath(m, artifact.Mod))
			}
			if a, _ := z.named("b1").serving().ask("/example.com/nothing/@v/list"); a.status != http.StatusNotFound {
				t.Errorf("%d: what does not exist: %d %s", status, a.status, a.body)
			}
			if n := z.askedBy("a"); n == 0 {
				t.Errorf("%d: a1 owns nothing", status)
			}
		})
	}
}

// A client of a newly isolated zone waits only until its nodes notice that they have no quorum, and
// not for the longest election.
func TestZoneCutOffAnswersSoon(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	passing := func(n *simNode) {
		n.extra = append(n.extra, "--raft-profile", "wan", "--on-quorum-loss", config.LossPassThrough)
	}
	inZones(t, 3, passing, func(z *zones) {
		z.cutOff("c")
		for _, m := range z.add("m", 3, 1000) {
			begin := time.Now()
			z.all("c", harness.ArtifactPath(m, artifact.Mod))
			if took := time.Since(begin); took > 30*time.Second {
				t.Errorf("%v is answered after %v", m, took)
			}
		}
		z.net.heal()
		z.awaitAll()
	})
}

// If a relay dies during a pull, the blob is transferred again, and is not lost.
func TestRelayDies(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 3, nil, func(z *zones) {
		for _, m := range z.add("m", 20, 1<<20) {
			path := harness.ArtifactPath(m, artifact.Zip)
			done := make(chan struct{})
			go func() { defer close(done); z.get(z.named("a1"), path) }()
			relay := z.pulling(done)
			if relay == nil {
				<-done
				continue
			}
			relay.fail(false)
			<-done
			for _, n := range z.nodes {
				if n != relay {
					z.get(n, path)
				}
			}
			relay.start()
			z.awaitAll()
			return
		}
		t.Error("no replica was the relay of any of the blobs")
	})
}

// pulling waits until a replica pulls a blob from another zone, and returns it. It returns nil if
// all pulls end first.
func (z *zones) pulling(done chan struct{}) *simNode {
	for ended := 0; ended < 3000; ended++ {
		for _, n := range z.nodes {
			if n.role == config.RoleReplica && n.receives() {
				return n
			}
		}
		select {
		case <-done:
		default:
			ended = 0
		}
		time.Sleep(time.Millisecond)
	}
	return nil
}

// receives reports whether a blob is on its way to a node.
func (n *simNode) receives() bool {
	l := n.serving()
	return l != nil && l.n.storage.peers.Arriving() > 0
}

// askedBy counts the requests from a zone's nodes to the upstream and the checksum database.
func (z *zones) askedBy(zone string) (n int) {
	z.source.mu.Lock()
	defer z.source.mu.Unlock()
	for _, node := range z.nodes {
		if node.zone == zone {
			n += z.source.asked[node.ip]
		}
	}
	return n
}

// A zone without upstream access asks only other zones. Its clients get new versions, lists,
// queries and the checksum database. If no other zone answers, it says so and serves its stored
// modules.
func TestZoneWithoutUpstream(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	noUpstream := func(n *simNode) {
		if n.zone == "c" {
			n.extra = append(n.extra, "--no-upstream")
		}
	}
	inZones(t, 2, noUpstream, func(z *zones) {
		mods := z.add("m", 3, 1000)
		m := mods[0]
		z.source.up.Alias(m.Path, "main", m.Version)
		c := z.named("c1")
		sumdb := "/sumdb/" + simDatabase
		lookup := sumdb + "/lookup/" + mods[1].Path + "@" + mods[1].Version
		for _, path := range []string{lookup, harness.ArtifactPath(m, artifact.Info), harness.ArtifactPath(m, artifact.Mod), harness.ArtifactPath(m, artifact.Zip),
			"/" + m.Path + "/@v/list", "/" + m.Path + "/@latest", "/" + m.Path + "/@v/main.info", sumdb + "/supported", sumdb + "/latest"} {
			z.get(c, path)
			z.get(z.named("c2"), path)
		}
		if a, _ := c.serving().ask("/example.com/nothing/@v/v1.0.0.info"); a.status != http.StatusNotFound {
			t.Errorf("what the upstream does not know: %d %s", a.status, a.body)
		}
		z.awaitAll()
		z.cutOff("c")
		z.noticed("c", false)
		for _, path := range []string{harness.ArtifactPath(mods[2], artifact.Mod), harness.ArtifactPath(mods[2], artifact.Zip), "/" + mods[2].Path + "/@v/list", sumdb + "/lookup/" + mods[2].Path + "@" + mods[2].Version} {
			a, _ := c.serving().ask(path)
			if a.status != http.StatusServiceUnavailable || !strings.Contains(string(a.body), "--no-upstream") {
				t.Errorf("what nobody can fetch: %s: %d %s", path, a.status, a.body)
			}
		}
		for _, path := range []string{harness.ArtifactPath(m, artifact.Zip), "/" + m.Path + "/@v/list", lookup, sumdb + "/supported", sumdb + "/latest"} {
			z.get(c, path)
		}
		if n := z.askedBy("c"); n != 0 {
			t.Errorf("the zone asks the upstream or the database %d times", n)
		}
		if n := z.askedBy("a") + z.askedBy("b"); n == 0 {
			t.Error("nobody asks the upstream")
		}
		z.net.heal()
		z.noticed("c", true)
		z.get(c, harness.ArtifactPath(mods[2], artifact.Zip))
		z.awaitAll()
	})
}

// --wan-limit limits background copies between zones. It limits neither copies within a zone nor
// clients.
func TestZonesHeldToWANLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	limit := func(n *simNode) {
		closeTogether(n)
		n.extra = append(n.extra, "--wan-limit", "64KiB")
	}
	inZones(t, 2, limit, func(z *zones) {
		const size = 500_000
		b1 := z.named("b1").serving().n
		mods := z.addOwned(6, size, func(m module.Version) bool { // zone a fetches them, so the four nodes of the other zone must pull
			t := b1.cluster.Owners.Of(m.String())
			return len(t.Ahead) > 0 && t.Ahead[0].Zone == "a"
		})
		begin := time.Now()
		for _, m := range mods {
			z.get(z.named("a1"), harness.ArtifactPath(m, artifact.Zip))
		}
		if took := time.Since(begin); took > 10*time.Second {
			t.Errorf("the clients wait %v", took)
		}
		if z.becomesWhole(5 * time.Second) {
			t.Errorf("all of it crosses to nodes that may take 64 KiB a second, within %v", time.Since(begin))
		}
		begin = time.Now()
		z.get(z.named("c2"), harness.ArtifactPath(mods[len(mods)-1], artifact.Zip))
		if took := time.Since(begin); took > 5*time.Second {
			t.Errorf("a client waits %v for what is pulled", took)
		}
		if !z.becomesWhole(2 * time.Minute) {
			t.Errorf("not all nodes hold everything: %s", z.lacks())
		}
		if n := z.fromAfar("a") + z.fromAfar("b") + z.fromAfar("c"); n != int64(2*len(mods)) {
			t.Errorf("%d blobs came out of one zone to another, of %d that must come to two each", n, len(mods))
		}
	})
}

// A zone that catches up pulls its zips in batches. They obey --wan-limit, also while a client gets
// one of their zips at full speed.
func TestBulkPullObeysWANLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	limit := func(n *simNode) { n.extra = append(n.extra, "--wan-limit", "64KiB") }
	inZones(t, 1, limit, func(z *zones) {
		c1 := z.named("c1")
		c1.stop()
		mods := z.add("m", 60, 200_000) // about two minutes at the limit
		for _, m := range mods {
			z.get(z.named("a1"), harness.ArtifactPath(m, artifact.Zip))
		}
		c1.start()

		if z.becomesWhole(30 * time.Second) {
			t.Error("zone c caught up within 30s, want it to be slowed by the limit")
		}
		if n := c1.serving().n.storage.peers.Arriving(); n <= upkeep.Pulls {
			t.Errorf("%d zips are in transit, want a batch", n)
		}

		begin := time.Now()
		z.get(c1, harness.ArtifactPath(mods[len(mods)/4], artifact.Zip))
		if took := time.Since(begin); took > 5*time.Second {
			t.Errorf("a client waited %v for a zip of a batch, want at most 5s", took)
		}
		if z.becomesWhole(30 * time.Second) {
			t.Error("zone c caught up within 30s of a client's request, want its batch to stay slow")
		}

		if !z.becomesWhole(3 * time.Minute) {
			t.Errorf("not all nodes hold everything: %s", z.lacks())
		}
		if n := z.fromAfar("c"); n > int64(len(mods))+1 {
			t.Errorf("zone c received %d zips, want each of %d once, and the client's copy", n, len(mods))
		}
	})
}

func TestCopiesFromBucketObeyWANLimit(t *testing.T) {
	withBucket := func(n *simNode) {
		n.sim.bucket = &simBucket{sim: n.sim}
		n.extra = append(n.extra, "--bucket", n.sim.bucket.String(), "--wan-limit", "64KiB")
	}
	inZones(t, 1, withBucket, func(z *zones) {
		c1 := z.named("c1")
		c1.stop()
		mods := z.add("m", 6, 1_500_000) // over a minute at the limit
		for _, m := range mods {
			z.get(z.named("a1"), harness.ArtifactPath(m, artifact.Zip))
		}
		z.awaits("the bucket has the zips", func() bool { return len(z.bucket.Names("blobs/")) == len(mods) })
		c1.start()

		if z.becomesWhole(30 * time.Second) {
			t.Error("zone c caught up within 30s, want it to be slowed by the limit")
		}

		begin := time.Now()
		zip := z.get(c1, harness.ArtifactPath(mods[0], artifact.Zip)).body
		if took := time.Since(begin); took > 2*time.Second {
			t.Errorf("a client waited %v for a zip in transit, want at most 2s", took)
		}

		begin = time.Now()
		f, err := c1.serving().n.website.Indexed.OpenInBucket(z.t.Context(), artifact.RefOf(zip))
		if took := time.Since(begin); err != nil || f.Close() != nil || took < 10*time.Second {
			t.Errorf("the search index read a zip in %v (%v), want at least 10s", took, err)
		}

		if !z.becomesWhole(3 * time.Minute) {
			t.Errorf("not all nodes hold everything: %s", z.lacks())
		}
		if n := z.fromAfar("c"); n != 0 {
			t.Errorf("zone c received %d zips from other zones, want all from the bucket", n)
		}
	})
}

func TestLicenceScanObeysWANLimit(t *testing.T) {
	withCache := func(n *simNode) {
		n.sim.bucket = &simBucket{sim: n.sim}
		n.extra = append(n.extra, "--bucket", n.sim.bucket.String(), "--cache-size", "100KB", "--wan-limit", "64KiB")
	}
	inZones(t, 1, withCache, func(z *zones) {
		mods := z.add("m", 4, 1_500_000)
		for _, m := range mods {
			z.get(z.named("a1"), harness.ArtifactPath(m, artifact.Zip))
		}
		time.Sleep(3 * time.Minute) // for the eviction

		leader := z.lead().n
		r := api.Request{Request: new(http.Request).WithContext(z.t.Context()), Caller: &auth.Reader{Name: "script"}}
		if _, err := leader.policy.Apply(r, api.PolicyRequest{Text: "rules: [{licenses: [MIT]}]"}); err != nil {
			z.t.Fatal(err)
		}
		countRead := func() (n int) {
			for _, m := range mods {
				if found, _ := leader.modules.Licences.Known(z.t.Context(), m); found != "" {
					n++
				}
			}
			return n
		}

		time.Sleep(10 * time.Second)
		if countRead() == len(mods) {
			t.Error("the leader has read all zips within 10s, want it to be slowed by the limit")
		}
		time.Sleep(3 * time.Minute)
		if n := countRead(); n != len(mods) {
			t.Errorf("the leader has read %d zips, want %d", n, len(mods))
		}
	})
}

func TestReturningNodeFollowsLeaderThatWasReplacedUnderItsName(t *testing.T) {
	inZones(t, 2, nil, func(z *zones) {
		away, replaced := z.named("c2"), z.named("a1")
		away.stop()

		name := replaced.label()
		z.gone = append(z.gone, replaced.id())
		replaced.stop()
		replaced.wipe()
		z.removeGone(time.Minute)
		replaced.nodeName.Store(&name)
		replaced.extra = append(replaced.extra, "--node-id", name, "--leader-priority", "10")
		replaced.start()
		z.awaits("the new node leads", func() bool { return z.lead() != nil && z.lead().node == replaced })

		z.get(replaced, harness.ArtifactPath(z.add("m", 1, 1000)[0], artifact.Zip))
		away.start()
		z.awaitAll()
	})
}

// A relay pauses a background pull while clients need the link. Nodes that wait for the relay keep
// waiting, and do not pull the blob themselves.
func TestRelayMakesRoom(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	limit := func(n *simNode) { n.extra = append(n.extra, "--wan-limit", "64KiB") }
	inZones(t, 2, limit, func(z *zones) {
		c1 := z.named("c1").serving().n
		mods := z.add("m", 14, 400_000) // enough that c1 relays some, and too few for a bulk pull
		busy, quiet := make(chan struct{}), make(chan struct{})
		go func() { // clients at c1
			defer close(quiet)
			for {
				c1.storage.peers.WAN.Note(1 << 20)
				select {
				case <-busy:
					return
				case <-time.After(time.Second):
				}
			}
		}()
		z.cutOff("c") // otherwise zone c gets copies at the commit
		z.noticed("c", false)
		for _, m := range mods {
			z.get(z.named("a1"), harness.ArtifactPath(m, artifact.Zip))
		}
		z.net.heal()

		// The ids of the nodes are random, so c2 may relay all of the first blobs.
		z.awaits("c1 pulls a blob", func() bool { return c1.storage.peers.Arriving() > 0 })
		time.Sleep(30 * time.Second) // too short for one blob at a tenth of the limit
		if c1.storage.peers.Arriving() == 0 {
			t.Error("nothing stands still at c1")
		}
		time.Sleep(4 * time.Minute)
		close(busy)
		<-quiet
		if !z.becomesWhole(2 * time.Minute) {
			t.Errorf("not all nodes hold everything: %s", z.lacks())
		}
		if n := z.fromAfar("c"); n != int64(len(mods)) {
			t.Errorf("%d blobs came to zone c out of others, of %d", n, len(mods))
		}
	})
}

// A node whose client wants a new zip gets one of the copies that the commit needs, and does not
// pull it again.
func TestNewBlobGoesWhereItIsWanted(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 2, closeTogether, func(z *zones) {
		b1 := z.named("b1").serving().n
		mods := z.addOwned(4, 100_000, func(m module.Version) bool { return len(b1.cluster.Owners.Of(m.String()).Ahead) == 0 })
		for i, m := range mods {
			asks := z.named([]string{"a1", "c1"}[i%2])
			pulled, spread := asks.serving().n.storage.peers.FromOtherZones()
			z.get(asks, harness.ArtifactPath(m, artifact.Zip))
			if p, s := asks.serving().n.storage.peers.FromOtherZones(); p != pulled || s != spread+1 {
				t.Errorf("%s takes %d blobs by itself, and gets %d from the node that fetched them; want 0 and 1", asks.name, p-pulled, s-spread)
			}
			z.awaitAll()
		}
	})
}
