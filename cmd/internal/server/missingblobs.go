package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/units"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/cluster"
)

// lostAfter is how long blobs must be missing on all nodes before they are reported as lost.
const lostAfter = 20 * time.Second

// checkLostBlobs reports a problem if this node cannot get some blobs and every other node is
// missing blobs too. That explains to the operator why a new node is not promoted to voter.
func (r *reporter) checkLostBlobs(ctx context.Context, l *problem.List) {
	n := r.n
	var unreadable error
	if n.backup != nil {
		unreadable = n.backup.Source.Unreadable()
	}

	others := r.n.members.Reachable()
	progress := n.upkeep.syncer.Progress()
	if !progress.Failing || time.Since(progress.Since) < lostAfter {
		return
	}

	if slices.ContainsFunc(others, func(s cluster.Status) bool { return s.Missing == 0 }) {
		return
	}

	allAnswer := len(others)+1 >= len(n.replica.Table.Members())
	if unreadable != nil {
		r.addUnreadable(l, unreadable, allAnswer)
	}
	if unreadable != nil || !allAnswer {
		return
	}

	// The error is ignored here, because the readiness check reports a damaged catalog.
	address, _ := n.replica.Catalog.BucketAddress(ctx)
	if uploads, _ := n.replica.Bucket.Progress(ctx, address); uploads.Confirmed(progress.Watermark) {
		// The blob is not lost. It is in the bucket, which is currently unreachable or not
		// configured.
		return
	}

	l.Add(problem.Damage,
		"some published blobs are not available from any node, bucket or upstream; until they are, new nodes get no vote",
		lostAdvice)
}

const lostAdvice = "the node's log names the versions: " +
	"run modmirror import with a backup that has them, or else modmirror remove"

// addUnreadable reports that missing blobs may be intact in a bucket that fails with err. It advises
// a removal only if the server says that the bucket is gone, and no unreachable node may have them.
func (r *reporter) addUnreadable(l *problem.List, err error, allAnswer bool) {
	which, remedy := "the bucket "+r.n.backup.String(), "restore the access"
	if old, ok := errors.AsType[*bucket.PreviousError](err); ok {
		which, err = "the previous bucket "+old.Address, old.Err
		remedy = "give the nodes access to it, or copy its blobs/ folder to the new prefix"
	}

	ifDeleted := "run modmirror import with a backup, or see docs/storage.md#faults-of-the-bucket"
	if allAnswer && errors.Is(err, bucket.ErrNoBucket) {
		ifDeleted = lostAdvice
	}
	l.Add(problem.Bucket, fmt.Sprintf("missing blobs may be in %s, but cannot be read: %v", which, err),
		remedy+"; if the bucket was deleted on purpose, "+ifDeleted)
}

// checkForgottenBucket reports a problem if zips are missing because the node was started without
// --bucket although its cluster has used one. A node with peers first gets time to copy the zips
// from them.
func (r *reporter) checkForgottenBucket(ctx context.Context, l *problem.List) {
	n := r.n
	alone := len(r.n.members.Reachable()) == 0
	progress := n.upkeep.syncer.Progress()
	mayStillCopy := !alone && time.Since(progress.Since) < 10*time.Minute
	if n.sources.buckets.Current != nil || progress.Missing == 0 || mayStillCopy {
		return
	}

	// The error is ignored here, because the readiness check reports a damaged catalog.
	address, _ := n.replica.Catalog.BucketAddress(ctx)
	if address == "" {
		return
	}

	l.Add(problem.Settings,
		fmt.Sprintf("this node lacks %s and has no --bucket; after a restore, or with --cache-size, zips are only in the bucket",
			units.Count(progress.Missing, "blob")),
		"start it with the --bucket that its log names")
	r.bucketWarning.Do(func() {
		n.log.Warn("zips are missing because this node has no --bucket: start it with the bucket of its data",
			"bucket", address)
	})
}
