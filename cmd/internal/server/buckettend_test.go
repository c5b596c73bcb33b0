//go:build long

package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

func (c caches) follower() *simNode {
	lead := c.lead().node
	return c.nodes[slices.IndexFunc(c.nodes, func(n *simNode) bool { return n != lead })]
}

// No node has a copy of the bad objects. A follower finds them, one by a client's request and one by
// a scrub, and the leader uploads them again.
func TestBucketIsRepairedWithoutALocalCopy(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCaches(t, func(t *testing.T, c caches) {
		mods, refs := c.fill("m", 2*cacheFits)
		c.awaitFit(refs)
		time.Sleep(time.Minute)
		awaitRepair := func(ref artifact.Ref) {
			c.awaits("the object is repaired", func() bool { return artifact.RefOf(c.bucket.Bytes(bucket.BlobName(ref.Digest))) == ref })
		}
		n := c.follower()
		c.bucket.Set(bucket.BlobName(refs[0].Digest), make([]byte, refs[0].Size))
		c.get(n, harness.ArtifactPath(mods[0], artifact.Zip))
		awaitRepair(refs[0])

		c.bucket.Set(bucket.BlobName(refs[1].Digest), nil)
		n.serving().n.backup.Maintainer.AskScrub(true)
		awaitRepair(refs[1])
		c.wantHealthy()
	})
}

func TestNextLeaderErasesInTheBucket(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCaches(t, func(t *testing.T, c caches) {
		mods, refs := c.fill("m", 2)
		time.Sleep(time.Minute)
		c.bucket.Fail(buckettest.ErrIgnored, buckettest.Delete)
		n := c.follower().serving().n
		removal := artifact.Removal{Module: mods[0], Time: time.Now(), By: "test", Reason: "test"}
		if _, err := n.replica.Retention.Remove(t.Context(), removal); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute)
		if problems := n.reporter.status(t.Context()).Problems; !strings.Contains(strings.Join(problems, "\n"), "not erased in the bucket") {
			t.Errorf("the problems on a follower are %q", problems)
		}
		c.lead().node.stop()
		c.bucket.SetFault(nil)
		time.Sleep(time.Minute)
		if e, err := n.backup.Maintainer.AwaitErasure(t.Context(), mods); err != nil || len(e.Trash) != 1 || c.bucket.Bytes(bucket.BlobName(refs[1].Digest)) == nil {
			t.Errorf("AwaitErasure = %+v, %v; the bucket has %q", e, err, c.bucket.Names(bucket.Blobs))
		}
	})
}
