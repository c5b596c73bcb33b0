package continuous

import (
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
)

// This file decides what a cluster does if another cluster wrote the newest segment. For example,
// cluster B is restored from an older backup of cluster A, and starts with A's bucket:
//
//  1. B compares its catalog with the one in the bucket. It commits the restrictions that it lacks:
//     revocations, removals, blocks, the policy and the signing key.
//  2. B writes a claim, and waits for ClaimWait. If A still runs, it refuses the claim.
//  3. If there is no refusal, and B lacks no versions or tokens, B appends to the chain.
//
// The chain is the sequence of log segments in the bucket, and its owner is the cluster that wrote
// the newest one. Claims and refusals are small objects in the bucket (see notes.go). A trial is a
// test copy of a cluster that runs alongside the original.
//
// Step 1 is implemented in catchup.go. If the automatic takeover fails, an operator can force a
// takeover with [Writer.TakeOver].

// ClaimWait is how long a restored or recovered cluster waits for the current owner of the bucket
// prefix to object to a takeover. The owner checks for claims about every 2*shipEvery.
const ClaimWait = 3 * shipEvery

// errClaimPending means that this cluster has asked to take over another cluster's bucket prefix,
// and that the other cluster still has time to refuse; see [ClaimWait].
var errClaimPending = errors.New("the owner of the prefix may still respond")

// A takeoverState tracks the takeover of a bucket prefix from another cluster. It is guarded by
// Writer.running.
type takeoverState struct {
	compared  rulesVersion // of the other cluster; zero until the catalogs have been compared
	tipNumber int64        // the newest segment number at the first comparison
	owner     comparison   // the result of the last comparison
	claimedAt time.Time    // when this cluster wrote its claimNote; zero if it has not
	// displacedNoteAt is when this cluster last recorded in the bucket that it is still running
	// despite having lost ownership.
	displacedNoteAt time.Time
}

// acquirePrefix returns nil if this cluster may write the next segment. If another cluster owns the
// prefix, each call advances the takeover as far as possible. t and tipErr are the results of
// [Writer.findTip].
func (w *Writer) acquirePrefix(ctx context.Context, t tip, tipErr error) (err error) {
	defer func() { w.updateSighting(err) }()

	isOwner := tipErr == nil && t.owner == w.config.Replica.Cluster()
	if _, isKnown := errors.AsType[conflict](tipErr); t.number == 0 || isOwner || isKnown {
		return tipErr
	}

	err = tipErr
	if tipErr == nil {
		err = w.claimFromPredecessor(ctx, t)
	} else if errors.Is(tipErr, ErrForeign) {
		err = w.explainForeign(ctx, t, tipErr)
	}

	if err != nil && !errors.Is(err, errClaimPending) && !errors.Is(err, ErrForeign) {
		// The same failure may have prevented the current owner from seeing this cluster's claim,
		// so restart the waiting period.
		w.takeover.claimedAt = time.Time{}
	}
	return err
}

// claimFromPredecessor claims the bucket prefix from the cluster that this one was restored or
// recovered from. It returns errClaimPending while that cluster still has time to refuse, and nil
// once this cluster may take over.
func (w *Writer) claimFromPredecessor(ctx context.Context, t tip) error {
	store := w.config.Bucket

	relation, err := w.predecessorRelation(ctx, t)
	if err != nil {
		return err
	}
	if err := w.catchUpWithOwner(ctx, t, relation); err != nil {
		return err
	}

	if err := w.checkNotRefused(ctx, t); err != nil {
		return err
	}
	if w.takeover.claimedAt.IsZero() {
		const text = "a restored or recovered cluster asks for this prefix"
		if err := writeNote(ctx, store, claimNote+w.config.Replica.Cluster(), text); err != nil {
			return err
		}
		w.takeover.claimedAt = time.Now()
		w.config.Log.Info("this cluster takes the bucket over, unless its owner responds", "bucket", store.String(),
			"owner", t.owner, "wait", ClaimWait)
	}

	if owner := w.takeover.owner; owner.LacksData || t.movedTo != "" && relation != ownerRestoreSource {
		return conflictWith(owner.read)
	}
	if time.Since(w.takeover.claimedAt) < ClaimWait {
		return errClaimPending
	}
	return nil
}

// checkNotRefused returns an error matching [ErrForeign] if the cluster that owns the backup has
// shown that it is still running, either by refusing this cluster's request to take over or by
// writing another segment.
func (w *Writer) checkNotRefused(ctx context.Context, t tip) error {
	store := w.config.Bucket
	cluster := w.config.Replica.Cluster()
	refusal, err := readNote(ctx, store, refusedNote+cluster)
	if err != nil {
		return err
	}

	if refusal == "" {
		if t.number == w.takeover.tipNumber {
			return nil
		}
		// The owner has written a segment, so it is running. It may not have seen the claim yet, so
		// write the refusal on its behalf.
		if err := refuseClaim(ctx, store, cluster); err != nil {
			return err
		}
	}
	return w.runningConflict(ctx, t)
}

// runningConflict returns the conflict with an owner that has refused to hand over the prefix.
func (w *Writer) runningConflict(ctx context.Context, t tip) (err error) {
	owner := &w.takeover.owner
	if owner.Owner != t.owner { // the comparison was not needed so far
		if *owner, err = w.compare(ctx, t); err != nil {
			return err
		}
	}

	read := owner.read
	read.ClaimRefused = true
	return conflictWith(read)
}

// checkNotClone asks whether the prefix is in use, if this cluster may be a clone of its owner. The
// two would have the same id and the same commits, so only an answer can tell them apart.
func (w *Writer) checkNotClone(ctx context.Context, t tip) error {
	c := w.config
	if c.Replica.Histories.Facts().IsCloneOf(t.owner, c.Bucket.String()) {
		return nil // the caller has that conflict
	}

	if c.Replica.Histories.Facts().MayBeClone && t.owner == c.Replica.Cluster() {
		c.Log.Info("this cluster did not stop cleanly, and is now on other machines or boots; "+
			"checking whether its original still runs", "wait", ClaimWait)
		inUse, err := InUse(ctx, c.Bucket)
		if err != nil {
			return err
		}
		if inUse {
			err := w.runningConflict(ctx, t)
			w.updateSighting(err)
			return err
		}
	}

	c.Replica.Histories.Observe(history.NoOriginal{})
	return nil
}

// chainEnd identifies the end of a backup by the ID of the cluster that wrote the newest segment
// and by that segment's number, as in "c1/42". A restore adds this string to the catalog's list of
// predecessor clusters. The restored cluster can thus tell whether the backup has grown since the
// restore.
func chainEnd(owner string, number int64) string { return fmt.Sprint(owner, "/", number) }

// explainForeign returns an error that tells the operator why this cluster cannot take over the
// bucket prefix automatically, and how to proceed. foreignErr is the error from [findTip], which is
// returned if there is no better explanation.
//
// It also commits the token revocations, removals, malware blocks and policy that this cluster has
// missed; see [Writer.catchUpWithOwner]. If this cluster has lost the prefix to a cluster with
// which it shares an ancestor, it announces in the bucket that it is still running.
func (w *Writer) explainForeign(ctx context.Context, t tip, foreignErr error) error {
	c := w.config
	state := &w.takeover
	if w.isNewCluster(ctx) && t.owner != c.Replica.Cluster() {
		return foreignErr
	}

	if err := w.catchUpWithOwner(ctx, t, ownerForeign); err != nil {
		return err
	}
	if !state.owner.IsRelated {
		return foreignErr
	}

	// The note fails drills of the bucket, which is not the backup of this running cluster.
	if state.owner.Displaced && time.Since(state.displacedNoteAt) >= displacedEvery {
		err := writeNote(ctx, c.Bucket, displacedNote+c.Replica.Cluster(), "this cluster runs, and has no backup")
		if err == nil {
			state.displacedNoteAt = time.Now()
		}
	}
	return conflictWith(state.owner.read)
}

// deleteDisplacedNote deletes the object with which this cluster announced that it had lost
// ownership of the bucket, if it wrote one.
func (w *Writer) deleteDisplacedNote(ctx context.Context) {
	if !w.takeover.displacedNoteAt.IsZero() {
		w.takeover.displacedNoteAt = time.Time{}
		// The error can be ignored, because the announcement expires unless it is renewed.
		_ = w.config.Bucket.Delete(ctx, displacedNote+w.config.Replica.Cluster())
	}
}

// takeOverTries is how many times [Writer.TakeOver] tries to append a segment. If another writer
// gets there first each time, the cluster that owns the backup must still be running.
const takeOverTries = 3

// ErrOwned means that a takeover is unnecessary, because this cluster can already write its backup
// to the bucket.
var ErrOwned = errors.New("no other history conflicts with this cluster's backup")

// TakeOver makes this cluster the owner of the bucket prefix, that is, the cluster that writes its
// backup there. It acts on behalf of the named operator, and works on any node. It returns the
// previous owner's changes that this cluster lacks, and that will therefore be missing from the
// latest restore point. Earlier restore points remain usable. If dryRun is true, it writes nothing.
func (w *Writer) TakeOver(ctx context.Context, by string, dryRun bool) (d Difference, err error) {
	c := w.config
	if err := errors.Join(c.Replica.Bucket.Supported(c.Bucket.String()), c.Sync(ctx)); err != nil {
		return d, err
	}
	auditEntry := catalog.Audit{Actor: by, Action: catalog.ActionBucketTakeOver, Reason: c.Bucket.String()}
	if err := auditEntry.Check(); err != nil {
		return d, err
	}

	for range takeOverTries {
		t, err := w.findTip(ctx)
		isBlocked := errors.Is(err, ErrForeign) || isLost(err)
		known, isKnown := errors.AsType[conflict](err)
		switch {
		case isKnown:
		case err == nil && (t.number == 0 || t.owner == c.Replica.Cluster()):
			return d, ErrOwned
		case err != nil && (t.number == 0 || !isBlocked):
			return d, err
		}

		owner, err := w.compare(ctx, t)
		d = owner.Difference
		if s, ok := c.sighting(c.Bucket); ok && known.isEmpty { // only this node remembers that history
			d = Difference{Bucket: known.address, Owner: s.Cluster, Versions: s.Prefix.Versions}
			d.Changes = s.Changes(owner.read.Ours)
		}
		if err != nil || dryRun {
			return d, err
		}

		if err := w.writeFirstSegment(ctx, t); errors.Is(err, errTipChanged) {
			continue
		} else if err != nil {
			return d, err
		}

		auditEntry.Reason = fmt.Sprintf(
			"%.1000s after segment %d of cluster %.64q, without %d revocations, %d removals and %d versions",
			c.Bucket, t.number, t.owner, len(d.Revoked), len(d.Removed), d.Versions)
		c.Replica.Histories.Observe(history.PrefixFree{}, history.NoOriginal{})

		// The new audit entry also prompts the leader to check again who owns the prefix.
		return d, c.Replica.Proposer.AuditWith(ctx, auditEntry, catalog.Rejection(c.Replica.Cluster(), d.Owner))
	}
	return d, fmt.Errorf("cluster %.64q keeps writing to %s: stop it first: %w",
		d.Owner, c.Bucket, artifact.ErrUnavailable)
}

// writeFirstSegment uploads a catalog snapshot and writes this cluster's first segment after t.
func (w *Writer) writeFirstSegment(ctx context.Context, t tip) error {
	store, cluster := w.config.Bucket, w.config.Replica.Cluster()
	// If the previous owner was restored from this cluster, it would claim the prefix back
	// automatically. Refuse that claim in advance.
	if t.owner != "" && t.owner != cluster {
		if err := refuseClaim(ctx, store, t.owner); err != nil {
			return err
		}
	}

	s := &shipper{w: w, tip: &t, oneShot: true}
	defer s.cancelUpload()
	first, err := s.segmentWithNewBase(ctx)
	if err != nil {
		return err
	}
	if err := s.append(ctx, first); err != nil {
		return err
	}
	return errors.Join(s.writeMarker(ctx), store.Delete(ctx, displacedNote+cluster))
}
