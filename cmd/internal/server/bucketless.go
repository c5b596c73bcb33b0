package server

import (
	"context"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// lostAfter is how long all nodes may lack blobs before these count as lost.
const lostAfter = 20 * time.Second

// checkLostBlobs explains why a node gets no vote, if it waits for blobs that the voters lack too.
func (r *reporter) checkLostBlobs(ctx context.Context, l *problemList) {
	n, others := r.n, r.n.members.Reachable()
	p := n.mirror.Keeper().Progress()
	if !p.Failing || time.Since(p.Since) < lostAfter {
		return
	}

	allAnswer := len(others)+1 >= len(n.replica.Table.Members())
	if !allAnswer || slices.ContainsFunc(others, func(s cluster.Status) bool { return s.Missing == 0 }) {
		return
	}

	address, _ := n.replica.Catalog.BucketAddress(ctx) // the catalog reports its own damage
	if in, _ := n.replica.Bucket.Progress(ctx, address); in.Confirmed(p.Watermark) {
		return // the bucket has the blob, and is down or not set
	}

	l.add("damage", "no node, bucket or upstream delivers some published blobs, and until then new nodes get no vote; "+
		"the node's log names the versions: run modmirror import with a backup that has them, or else modmirror remove")
}

// checkForgottenBucket explains the missing zips of a node without --bucket whose data comes from a
// cluster with one. A node with peers gets time to copy the zips from them.
func (r *reporter) checkForgottenBucket(ctx context.Context, l *problemList) {
	n, alone := r.n, len(r.n.members.Reachable()) == 0
	p := n.mirror.Keeper().Progress()
	mayStillCopy := !alone && time.Since(p.Since) < 10*time.Minute
	if n.bucket != nil || p.Missing == 0 || mayStillCopy {
		return
	}

	address, _ := n.replica.Catalog.BucketAddress(ctx) // the catalog reports its own damage
	if address == "" {
		return
	}

	l.add("settings", "this node lacks %s and has no --bucket; after a restore, or with --cache-size, "+
		"zips are only in the bucket: start it with the --bucket that its log names", artifact.Count(p.Missing, "blob"))
	r.bucketWarning.Do(func() {
		n.log.Warn("zips are missing because this node has no --bucket: start it with the bucket of its data",
			"bucket", address)
	})
}
