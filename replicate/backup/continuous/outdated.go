package continuous

import (
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/replicate"
)

// This file gives the node's [replicate.Fence] the evidence that the bucket has. There are two ways
// to be outdated:
//
//   - The cluster is behind: it started from older data. It adopts the bucket's restrictions
//     (catchup.go), and stays outdated if it still lacks versions or tokens.
//   - The cluster is replaced: a later copy of it owns the prefix. That copy may be a test restore,
//     so nothing is adopted from it.
//
// Followers get the leader's result with its status.

// A conflict says why this cluster cannot continue a related history in the bucket.
type conflict struct {
	cause, remedy string
	outdated      bool
}

func (c conflict) Error() string { return fmt.Sprintf("%s, so %v; %s", c.cause, ErrForeign, c.remedy) }
func (c conflict) Unwrap() error { return ErrForeign }

// updateFence sets or withdraws the evidence, given the result of an attempt to acquire the prefix.
// A failure to read the bucket changes nothing.
func (w *Writer) updateFence(err error) {
	c, isConflict := errors.AsType[conflict](err)
	fence := w.config.Replica.Fence
	switch {
	case c.outdated:
		fence.SetBucket(replicate.Evidence{Address: w.config.Bucket.String(), Cause: c.cause, Remedy: c.remedy})
	case err == nil || isConflict || errors.Is(err, errClaimPending):
		fence.SetBucket(replicate.Evidence{})
	}
}

// isFenced reports whether this bucket has shown the node to be outdated.
func (w *Writer) isFenced() bool {
	return w.config.Replica.Fence.Bucket().Address == w.config.Bucket.String()
}

// findTip is like the function [findTip], and also fails if the newer history has left the prefix.
func (w *Writer) findTip(ctx context.Context) (tip, error) {
	c := w.config
	t, err := findTip(ctx, c.Bucket, c.Cluster)
	if err == nil && t.number == 0 && w.isFenced() {
		return t, conflict{
			outdated: true,
			cause:    c.Bucket.String() + " had a newer history, and is empty now",
			remedy: "if no other cluster or backup has that history, run modmirror bucket take-over, " +
				"and repeat its revocations and removals",
		}
	}
	if err != nil || t.number == 0 {
		return t, err
	}

	// A catalog that names another address knows of the move, and is moving back.
	known, err := c.Replica.Catalog.BucketAddress(ctx)
	if err != nil || known != "" && known != c.Bucket.String() {
		return t, err
	}
	t.movedTo, err = readNote(ctx, c.Bucket, movedName(t.number))
	if t.movedTo != "" && t.owner == c.Replica.Cluster() {
		err = fmt.Errorf("the backup in %s has moved to %.300s, so %w", c.Bucket, t.movedTo, ErrForeign)
	}
	return t, err
}

// behind returns the conflict of a cluster that started from older data, and has adopted the
// restrictions in d. The first remedy is the one that undoes no restriction and loses least.
func (w *Writer) behind(d Difference) conflict {
	const takeOver = "run modmirror bucket take-over"
	restore := fmt.Sprintf("stop all nodes and run modmirror restore %.300s into an empty directory", d.Bucket)
	if d.Bucket != w.config.Bucket.String() {
		restore += ", and use that address as --bucket"
	}

	missed := d.summary()
	c := conflict{
		outdated: missed != "",
		cause:    fmt.Sprintf("%.300s has newer commits than this cluster (%s)", d.Bucket, missed),
	}
	switch {
	case missed == "":
		c.cause = fmt.Sprintf("this cluster started from an old copy, and has caught up with %.300s", d.Bucket)
		c.remedy = "unless another cluster still writes there, " + takeOver
	case d.Unknown != "":
		c.remedy = "make that backup readable; if it is lost, " + takeOver + ", and repeat its revocations and removals"
	case d.oursRestricts:
		c.remedy = "to go on without them, " + takeOver + "; to get them, " + restore +
			", which undoes the revocations, removals or policy changes made here"
	default:
		c.remedy = "to get them, " + restore + "; to go on without them, " + takeOver
	}
	return c
}

// replaced returns the conflict of a cluster whose prefix belongs to a later copy of it.
func (w *Writer) replaced(ctx context.Context, d Difference, hasQuorum bool) conflict {
	fence := w.config.Replica.Fence
	later := replicate.Copy{Cluster: d.Owner, Founded: d.founded, Changed: d.restricts() || w.isFenced()}
	c := conflict{
		outdated: later.Changed && !w.takeover.wasOwner && fence.IsReplacedBy(ctx, later, hasQuorum),
		cause:    fmt.Sprintf("%s now belongs to cluster %.64q", w.config.Bucket, d.Owner),
		remedy: "if that cluster is a test restore, stop it and run modmirror bucket take-over; " +
			"if it replaces this one, stop this one",
	}

	if c.outdated {
		c.cause += ", which has newer rules"
		c.remedy = fmt.Sprintf("if that cluster replaces this one, stop this node, "+
			"run modmirror cluster reset --keep-blobs --force on it, and start it with --join; "+
			"if that cluster is a test restore, stop it and run modmirror bucket take-over; "+
			"if it is lost, run modmirror restore %.300s into an empty directory", d.Bucket)
	} else if hasQuorum {
		fence.Outlive(ctx, later)
	}
	return c
}

// checkReplaced looks for a later copy of the cluster, on a node that does not lead. Newer commits
// of the node's own cluster are no evidence here: they only show that the node is partitioned.
func (w *Writer) checkReplaced(ctx context.Context) {
	if w.isFenced() || !w.running.TryAcquire() {
		return
	}
	defer w.running.Release()

	tipCtx, cancel := context.WithTimeout(ctx, startTipTimeout)
	defer cancel()
	t, err := w.findTip(tipCtx)
	isOthers := errors.Is(err, ErrForeign) && t.number > 0 && t.owner != w.config.Replica.Cluster()
	if !isOthers || t.rules() == w.checkedRules {
		return
	}

	d, err := w.compare(ctx, t)
	if err != nil {
		return
	}
	w.checkedRules = t.rules()
	if d.related && !d.restoredAfterOwner {
		const hasQuorum = false
		w.takeover.wasOwner = false
		w.updateFence(w.replaced(ctx, d, hasQuorum))
	}
}

// hasLongBeenLeaderless reports whether the node has known no leader for longer than an election.
func (w *Writer) hasLongBeenLeaderless() bool {
	since := w.config.Replica.LeaderLost()
	return !since.IsZero() && time.Since(since) > w.config.Replica.ElectionTime()
}
