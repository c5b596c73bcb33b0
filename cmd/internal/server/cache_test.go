//go:build long

package server

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate/backup"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

const (
	cachedZipSize = 108_000 // of the source; its zip has 89 to 109 kB
	cacheFlag     = "--cache-size=350KB"
	cacheFits     = 3 // zips
)

// caches is a cluster in three zones. Each node has a cache.
type caches struct{ *zones }

func withCaches(t *testing.T, test func(t *testing.T, c caches)) { withCachesIn(t, 1, test) }

func withCachesIn(t *testing.T, eachZone int, test func(t *testing.T, c caches)) {
	inZones(t, eachZone, func(n *simNode) {
		if n.sim.bucket == nil {
			n.sim.bucket = &simBucket{sim: n.sim}
		}
		n.extra = append(n.extra, "--bucket", n.sim.bucket.String(), cacheFlag)
	}, func(z *zones) { test(z.t, caches{z}) })
}

// fill publishes zips through the first node.
func (c caches) fill(name string, count int) (mods []module.Version, refs []artifact.Ref) {
	mods = c.add(name, count, cachedZipSize)
	for _, m := range mods {
		refs = append(refs, artifact.RefOf(c.get(c.nodes[0], harness.ArtifactPath(m, artifact.Zip)).body))
		time.Sleep(3 * time.Second)
	}
	return mods, refs
}

func (c caches) stored(n *simNode, refs []artifact.Ref) (count int) {
	for _, ref := range refs {
		if n.serving().n.storage.store.Has(ref) {
			count++
		}
	}
	return count
}

func (c caches) awaitFit(refs []artifact.Ref) {
	c.awaits("all caches are within their size", func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *simNode) bool { return c.stored(n, refs) > cacheFits })
	})
}

// wantHealthy checks that no node reports a problem, a missing blob or damage.
func (c caches) wantHealthy() {
	c.t.Helper()
	c.awaitAll()
	time.Sleep(30 * time.Second)
	for _, n := range c.nodes {
		st := n.serving().n.reporter.status(c.t.Context())
		under := n.serving().n.cluster.Observer.View(c.t.Context()).UnderReplicated.Members
		if len(st.Problems) > 0 || st.Scrub.Health.Bad > 0 || under.Most == nil || *under.Most > 0 {
			c.t.Errorf("%s: problems %q, %d bad blobs, %v with too few copies", n.name, st.Problems, st.Scrub.Health.Bad, under)
		}
	}
}

// countBlobReads returns a function that counts the reads of some blobs from now on.
func (c caches) countBlobReads() func(...artifact.Ref) int {
	var mu sync.Mutex
	reads := map[string]int{}
	c.bucket.SetFault(func(_ context.Context, op buckettest.Op, name string) error {
		mu.Lock()
		defer mu.Unlock()
		if op == buckettest.Get {
			reads[name]++
		}
		return nil
	})
	return func(refs ...artifact.Ref) (n int) {
		mu.Lock()
		defer mu.Unlock()
		for _, ref := range refs {
			n += reads[bucket.BlobName(ref.Digest)]
		}
		return n
	}
}

// Three caches of a tenth of the data serve all of it without the upstream.
func TestCachesServeFromTheBucket(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCaches(t, func(t *testing.T, c caches) {
		mods, refs := c.fill("m", 10*cacheFits)
		c.awaitFit(refs)
		for _, n := range c.nodes {
			n.serving().n.upkeep.scrubber.Start(1 << 30)
		}
		c.wantHealthy()

		first := c.nodes[0].serving().n
		copies, err := first.website.Source.Copies(t.Context(), mods[:1])
		if err != nil {
			t.Error(err)
			return
		}
		for _, h := range copies[0].Holders {
			if !h.Known || h.Holds != (h.Node == "bucket") {
				t.Errorf("holder of a dropped zip: %+v", h)
			}
		}
		// A backup and the index read it without filling the cache.
		other := c.nodes[1].serving().n.replica.Registration.Self()
		sent, err := first.membership.Link.Call(t.Context(), peer.Request{Node: other.ID, Addr: other.Address,
			Method: http.MethodGet, Path: cluster.BlobPathOrBucket(refs[0])}, nil, 2*cachedZipSize)
		if err != nil || artifact.RefOf(sent) != refs[0] || c.stored(c.nodes[1], refs[:1]) > 0 {
			t.Errorf("a backup got %d bytes: %v", len(sent), err)
		}
		if f, err := first.website.Indexed.OpenInBucket(t.Context(), refs[0]); err != nil || f.Close() != nil {
			t.Errorf("the index cannot open a dropped zip: %v", err)
		}

		for i, m := range mods {
			if a := c.get(c.nodes[i%3], "/cached-only"+harness.ArtifactPath(m, artifact.Zip)); artifact.RefOf(a.body) != refs[i] {
				t.Errorf("%s has other bytes", m)
			}
		}
		c.awaitFit(refs)
		c.wantHealthy()
	})
}

// A miss asks the nodes of its zone, then the bucket, and then the other zones.
func TestCachesAskTheirZoneFirst(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCachesIn(t, 2, func(t *testing.T, c caches) {
		mods, refs := c.fill("m", 2*cacheFits)
		c.awaitFit(refs)
		time.Sleep(time.Minute)
		path, reads := "/cached-only"+harness.ArtifactPath(mods[0], artifact.Zip), c.countBlobReads()
		before := c.fromAfar("b")
		for _, name := range []string{"a1", "a2", "b2", "b1"} {
			c.get(c.named(name), path)
		}
		if afar := c.fromAfar("b") - before; afar > 0 || reads(refs[0]) != 2 {
			t.Errorf("%d reads from the bucket and %d from another zone, want 2 and 0", reads(refs[0]), afar)
		}
		c.bucket.Fail(buckettest.ErrDown)
		c.all("c", path)
	})
}

func TestCachesWhileTheBucketHangs(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCaches(t, func(t *testing.T, c caches) {
		old, oldRefs := c.fill("old", 2*cacheFits)
		c.awaitFit(oldRefs)
		c.bucket.SetFault(func(ctx context.Context, _ buckettest.Op, _ string) error {
			task.Sleep(ctx, time.Minute)
			return buckettest.ErrDown
		})
		mods, refs := c.fill("new", 2*cacheFits)
		time.Sleep(6 * time.Minute)
		for _, n := range c.nodes {
			st := n.serving().n.reporter.status(t.Context())
			if c.stored(n, refs) != len(refs) || st.Cache.Over == "" || st.Ready != "ok" ||
				!strings.Contains(strings.Join(st.Problems, "\n"), "exceeded --cache-size") {
				t.Errorf("%s has %d new zips, cache %+v, ready %q, problems %q", n.name, c.stored(n, refs), st.Cache, st.Ready, st.Problems)
			}
		}
		n, start := c.nodes[0], time.Now() // the time is simulated
		if c.get(n, harness.ArtifactPath(mods[0], artifact.Zip)); time.Since(start) > 0 {
			t.Errorf("a cached zip took %v", time.Since(start))
		}
		miss := harness.ArtifactPath(old[0], artifact.Zip)
		if a, _ := n.serving().ask("/cached-only" + miss); a.status != http.StatusServiceUnavailable || time.Since(start) > 15*time.Second {
			t.Errorf("without any source: %d %s after %v", a.status, a.reason(), time.Since(start))
		}
		c.get(n, miss) // from the upstream
	})
}

// A zip stays while it is not confirmed, even if the bucket has its bytes.
func TestCachesKeepUnconfirmedZips(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCaches(t, func(t *testing.T, c caches) {
		n := c.nodes[1].serving().n
		mods, refs := c.fill("m", 2*cacheFits)
		c.awaitFit(refs)
		for _, m := range mods {
			c.awaits(m.String()+" is confirmed", func() bool { return n.backup.IsConfirmed(t.Context(), m) })
		}

		c.bucket.SetFault(func(_ context.Context, op buckettest.Op, name string) error {
			if strings.HasPrefix(name, bucket.Blobs) && op == buckettest.Put {
				return buckettest.ErrDenied
			}
			return nil
		})
		// An ack for a publication that is not committed yet leaves such a zip.
		unpublished := c.add("acked", 1, cachedZipSize)[0]
		zip := append([]byte("PK\x03\x04"+strings.Repeat("\x00", 26)+unpublished.String()+"/"), make([]byte, 1000)...)
		d, err := n.storage.store.Create(int64(len(zip)))
		if err != nil {
			t.Error(err)
			return
		}
		_, _ = d.Write(zip) // Commit returns its error
		acked, err := d.Commit()
		c.bucket.Set(bucket.BlobName(acked.Digest), zip)
		_, fresh := c.fill("fresh", 2*cacheFits)
		time.Sleep(time.Minute)
		if err != nil || !n.storage.store.Has(acked) || c.stored(c.nodes[1], fresh) != len(fresh) || c.stored(c.nodes[1], refs) > 0 {
			t.Errorf("acked zip: %v, %v; %d unconfirmed and %d confirmed zips", n.storage.store.Has(acked), err,
				c.stored(c.nodes[1], fresh), c.stored(c.nodes[1], refs))
		}
	})
}

// The checker of the simulation fails if a node drops a zip whose object is damaged.
func TestCachesKeepTheLastGoodCopy(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCaches(t, func(t *testing.T, c caches) {
		mods, refs := c.fill("m", cacheFits)
		time.Sleep(time.Minute)
		c.bucket.Set(bucket.BlobName(refs[0].Digest), make([]byte, refs[0].Size))
		c.bucket.Set(bucket.BlobName(refs[1].Digest), nil)
		_, more := c.fill("more", 2*cacheFits)
		c.awaitFit(append(refs, more...))
		for _, m := range mods {
			c.all("abc", "/cached-only"+harness.ArtifactPath(m, artifact.Zip))
		}
	})
}

// All nodes pull a dropped zip again when it stops being confirmed.
func TestCachesPullExceptions(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCaches(t, func(t *testing.T, c caches) {
		mods, refs := c.fill("m", 2*cacheFits)
		c.awaitFit(refs)
		c.bucket.Fail(buckettest.ErrDenied, buckettest.Put)
		c.bucket.Set(bucket.BlobName(refs[0].Digest), nil)
		replica := c.nodes[0].serving().n.replica
		seq, err := replica.Catalog.SeqOf(t.Context(), mods[0])
		if err == nil {
			err = replica.Bucket.Lost(t.Context(), c.bucket.String(), seq)
		}
		if err != nil {
			t.Error(err)
		}
		time.Sleep(2 * time.Minute)
		for _, n := range c.nodes {
			if bad := n.serving().n.upkeep.syncer.Health().Bad; c.stored(n, refs[:1]) != 1 || bad > 0 {
				t.Errorf("%s has %d copies of the zip, and blames its disk for %d blobs", n.name, c.stored(n, refs[:1]), bad)
			}
		}
	})
}

func TestCacheOfNewAndChangedNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCaches(t, func(t *testing.T, c caches) {
		_, refs := c.fill("m", 3*cacheFits)
		c.awaitFit(refs)
		time.Sleep(time.Minute)

		// A new node replaces a voter, and reads no zip for that.
		n, reads := c.nodes[2], c.countBlobReads()
		old := n.id()
		n.stop()
		n.wipe()
		n.start()
		c.awaits("the old node is removed", func() bool {
			lead := c.lead()
			return lead != nil && lead.n.replica.Membership.Remove(t.Context(), old) == nil
		})
		c.awaitAll()
		if got := c.stored(n, refs); got > 0 || reads(refs...) > 0 {
			t.Errorf("the new node has %d zips, after %d reads from the bucket", got, reads(refs...))
		}

		n.stop()
		if r, err := backup.Fsck(t.Context(), n.data, io.Discard); err != nil || len(r.Problems) > 0 || r.InBucket != len(refs) {
			t.Errorf("fsck: %+v, %v", r, err)
		}

		n.extra = slices.DeleteFunc(n.extra, func(flag string) bool { return flag == cacheFlag })
		n.start()
		c.wantHealthy()
		if got := c.stored(n, refs); got != len(refs) {
			t.Errorf("without --cache-size, the node has %d of %d zips", got, len(refs))
		}

		n.stop()
		n.extra = append(n.extra, cacheFlag)
		n.start()
		c.awaitAll()
		c.awaitFit(refs)
		c.wantHealthy()
	})
}

// The leader's reads of log/ succeed, and the caches are within their size.
func TestCacheReportsFailingReads(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCaches(t, func(t *testing.T, c caches) {
		mods, refs := c.fill("m", 2*cacheFits)
		c.awaitFit(refs)
		time.Sleep(time.Minute)
		c.bucket.SetFault(func(_ context.Context, _ buckettest.Op, name string) error {
			if strings.HasPrefix(name, bucket.Blobs) {
				return buckettest.ErrDenied
			}
			return nil
		})
		n, path := c.nodes[0], "/cached-only"+harness.ArtifactPath(mods[0], artifact.Zip)
		for range 2 {
			if a, _ := n.serving().ask(path); a.status != http.StatusServiceUnavailable {
				t.Errorf("without any source: %d %s", a.status, a.reason())
			}
			time.Sleep(time.Minute)
		}
		st := n.serving().n.reporter.status(t.Context())
		if st.Ready != "ok" || !strings.Contains(strings.Join(st.Problems, "\n"), "cannot read the bucket") {
			t.Errorf("ready %q, problems %q", st.Ready, st.Problems)
		}
		c.bucket.SetFault(nil)
		c.get(n, path)
		c.wantHealthy()
	})
}

// A balancer must prefer the other nodes, even if no version is published after the fault.
func TestCacheWithDiskFaultIsNotReady(t *testing.T) {
	withCaches(t, func(t *testing.T, c caches) {
		c.awaitAll()
		time.Sleep(30 * time.Second)
		n := c.nodes[0].serving().n
		_ = n.storage.store.Fault("write a blob", syscall.EIO)
		if err := n.ready(t.Context(), forReads); err == nil || !strings.Contains(err.Error(), "only the zips in its cache") {
			t.Errorf("ready = %v", err)
		}
		c.nodes[0].stop()
		c.nodes[0].start()
		c.wantHealthy()
	})
}
