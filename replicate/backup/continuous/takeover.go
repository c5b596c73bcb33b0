package continuous

import (
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// This file decides what a cluster does if another cluster wrote the newest segment. For example,
// cluster B is restored from an older backup of cluster A, and starts with A's bucket:
//
//  1. B compares its catalog with the one in the bucket. It commits the restrictions that it lacks:
//     revocations, removals, blocks and the policy.
//  2. B writes a claim, and waits for ClaimWait. If A still runs, it refuses the claim.
//  3. If there is no refusal, and B lacks no versions or tokens, B appends to the chain.
//
// The chain is the sequence of log segments in the bucket, and its owner is the cluster that wrote
// the newest one. Claims and refusals are small objects in the bucket (see notes.go). A trial is a
// test copy of a cluster that runs alongside the original.

const (
	// ClaimWait is how long a restored or recovered cluster waits for the current owner of the
	// bucket prefix to object to a takeover. The owner checks for claims about every 2*shipEvery.
	ClaimWait = 3 * shipEvery

	// These timeouts limit how long CatchUp can delay a node's startup. The first applies to
	// finding the newest log segment in the bucket, and the second to comparing the bucket's
	// catalog with ours.
	startTipTimeout     = 3 * time.Second
	startCompareTimeout = 30 * time.Second

	takeOverTries = 3
)

// errClaiming means that this cluster has claimed the prefix and [ClaimWait] has not yet elapsed.
var errClaiming = errors.New("the owner of the prefix may still answer")

// A succession tracks the takeover of a bucket prefix from another cluster. It is guarded by
// Writer.running.
type succession struct {
	owner  string // the other cluster's ID; "" until the catalogs have been compared
	number int64  // the newest segment number at the time of the comparison
	// missed lists the changes that are in the bucket but not in this cluster. [Writer.learn]
	// decides which of them to apply.
	missed  Difference
	claimed time.Time // when this cluster wrote its claimNote; zero if it has not
	// noted is when this cluster last recorded in the bucket that it is still running despite
	// having lost ownership (see displacedNote).
	noted time.Time
	wrote bool // whether this process has ever written the backup as the owner
}

// CatchUp commits the revocations, removals, blocks and policy that are in the bucket but missing
// from the cluster. It does nothing unless this node is the leader. Call it before [Writer.Run] and
// before serving, so that a revoked token never works again. If it fails, Run retries the work.
func (w *Writer) CatchUp(ctx context.Context) {
	c := w.config
	if !c.Replica.IsActiveLeader() || w.isNew(ctx) {
		return
	}

	looking, cancel := context.WithTimeout(ctx, startTipTimeout)
	defer cancel()
	t, err := findTip(looking, c.Bucket, c.Cluster)

	ctx, cancel = context.WithTimeout(ctx, startCompareTimeout)
	defer cancel()
	_ = w.admit(ctx, t, err)
	if err == nil {
		_ = w.learnFromLastPrefix(ctx, startTipTimeout)
	}
}

// RunReadOnly is used instead of [Writer.Run] in a test copy of a cluster. It retries the work of
// [Writer.CatchUp] until that succeeds or ctx is cancelled.
func (w *Writer) RunReadOnly(ctx context.Context) {
	for wait := firstRetry; artifact.Sleep(ctx, wait); {
		if !w.config.Replica.IsActiveLeader() {
			continue
		}

		err := w.learnFromChain(ctx, maxRetryWait)
		if err == nil || ctx.Err() != nil {
			return
		}
		w.config.Log.Warn("this trial lacks the bucket's later revocations and removals, and asks again", "err", err)
		wait = min(2*wait, maxRetryWait)
	}
}

// learnFromChain commits the revocations, removals, blocks and policy that the cluster has missed,
// without writing to the bucket. The timeout applies only to finding the newest segment.
func (w *Writer) learnFromChain(ctx context.Context, timeout time.Duration) error {
	c := w.config
	looking, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	t, err := findTip(looking, c.Bucket, c.Cluster)

	switch {
	case err != nil && !errors.Is(err, ErrForeign):
		return err
	case t.number == 0, w.isNew(ctx), err == nil && t.owner == c.Replica.Cluster():
		return nil
	case err != nil:
		return w.learn(ctx, t, false, false)
	}

	chosen, err := c.Replica.Catalog.Succeeds(ctx, chainEnd(t.owner, t.number))
	if err != nil {
		return err
	}
	return w.learn(ctx, t, true, chosen)
}

// isNew reports whether the cluster has neither a predecessor nor an earlier backup in a bucket.
func (w *Writer) isNew(ctx context.Context) bool {
	// The error can be ignored here, because the catalog logs any damage that it finds.
	used, _ := w.config.Replica.Catalog.BucketAddress(ctx)
	st, _ := w.config.Replica.Own.State(ctx)
	return used == "" && st.Refounded.IsZero()
}

// admit returns nil if this cluster may write the next segment. Its arguments are the results of
// [findTip].
func (w *Writer) admit(ctx context.Context, t tip, found error) (err error) {
	switch own := t.owner == w.config.Replica.Cluster(); {
	case t.number == 0 || found == nil && own:
		return found
	case found == nil:
		err = w.inherit(ctx, t)
	case errors.Is(found, ErrForeign):
		err = w.explainForeign(ctx, t, found)
	default:
		err = found
	}

	if err != nil && !errors.Is(err, errClaiming) && !errors.Is(err, ErrForeign) {
		// The same failure may have prevented the current owner from seeing our takeover request,
		// so restart the waiting period.
		w.succession.claimed = time.Time{}
	}
	return err
}

// inherit returns nil if this cluster may automatically take over the bucket prefix from the
// cluster that it was restored or recovered from.
func (w *Writer) inherit(ctx context.Context, t tip) error {
	store, cluster, h := w.config.Bucket, w.config.Replica.Cluster(), &w.succession

	// If the cluster was restored from this bucket and no segment was added since, the operator
	// chose the restore point and has accepted losing any later changes.
	chosen, err := w.config.Replica.Catalog.Succeeds(ctx, chainEnd(t.owner, t.number))
	if err == nil {
		err = w.learn(ctx, t, true, chosen)
	}
	if err != nil {
		return err
	}

	refused, err := readNote(ctx, store, refusedNote+cluster)
	grown := t.number != h.number
	// A new segment proves that the owner is running. Older releases do not answer claims, so write
	// the refusal on the owner's behalf.
	if err == nil && refused == "" && grown {
		err = refuse(ctx, store, cluster)
	}
	if err != nil {
		return err
	}
	if refused != "" || grown {
		return fmt.Errorf("%s belongs to cluster %.64q, which still ran when this one started, so %w; "+
			"for a trial, set --bucket-read-only; to replace that cluster, stop it and run modmirror bucket take-over",
			store, t.owner, ErrForeign)
	}

	if h.claimed.IsZero() {
		if err := writeNote(ctx, store, claimNote+cluster, "a restored or recovered cluster asks for this prefix"); err != nil {
			return err
		}
		h.claimed = time.Now()
		w.config.Log.Info("this cluster takes the bucket over, unless its owner answers", "bucket", store.String(),
			"owner", t.owner, "wait", ClaimWait)
	}

	if missed := h.missed.summary(); missed != "" {
		return w.olderError(missed)
	}
	if next, err := readNote(ctx, store, movedName(t.number)); err != nil {
		return err
	} else if next != "" && !chosen {
		return fmt.Errorf("the backup in %s has moved to %.300s, so %w; restore that one, "+
			"or run modmirror bucket take-over to go on without its changes", store, next, ErrForeign)
	}

	if time.Since(h.claimed) < ClaimWait {
		return errClaiming
	}
	return nil
}

// chainEnd returns the predecessor ID that a restore stores in the catalog to record the bucket's
// owner and newest segment at that time.
func chainEnd(owner string, number int64) string { return fmt.Sprint(owner, "/", number) }

func (w *Writer) olderError(missed string) error {
	return fmt.Errorf("%s has newer commits than this cluster (%s), so %w; to get them, stop all nodes and run "+
		"modmirror restore %[1]s into an empty directory, which undoes the changes made here; "+
		"to go on without them, run modmirror bucket take-over",
		w.config.Bucket, missed, ErrForeign)
}

// learn compares this cluster's catalog with the one in the bucket and commits any revocations,
// removals, blocks and policy changes that the cluster has missed. It does so only once for each
// bucket owner. Nothing is committed if the owner is newer than this cluster, since it may be a
// test copy, or if the owner took the bucket over from this process.
//
// isHeir is true if this cluster was restored or recovered from the owner. If complete is true, the
// comparison is skipped.
func (w *Writer) learn(ctx context.Context, t tip, isHeir, complete bool) (err error) {
	h := &w.succession
	if h.owner == t.owner {
		return nil
	}
	if !complete && isHeir {
		if complete, err = w.contains(ctx, t); err != nil {
			return err
		}
	}

	var d Difference
	if !complete {
		if d, err = w.compare(ctx, t); err != nil {
			return err
		}
	}

	rolledBack := t.owner == w.config.Replica.Cluster()
	beganLater := isHeir || rolledBack || d.younger
	if beganLater && !h.wrote {
		if err := w.takeRestrictions(ctx, d); err != nil {
			return err
		}
	}

	h.owner, h.number = t.owner, t.number
	h.missed = d
	h.claimed = time.Time{}
	return nil
}

// contains reports whether the newest segment alone proves that this cluster has every version and
// audited change in the bucket, which saves downloading the catalog.
func (w *Writer) contains(ctx context.Context, t tip) (bool, error) {
	s, ours := t.intact, w.config.Replica.Catalog
	if s == nil || s.Number != t.number || s.Point == nil {
		return false, nil
	}

	if seq, _ := ours.Root(); s.Point.Seq > seq {
		return false, nil
	}
	if has, _, err := s.Audit.isIn(ctx, ours.Reader); !has || err != nil {
		return false, err
	}
	root, err := ours.RootAt(ctx, s.Point.Seq)
	return root == s.Point.Root, err
}

// explainForeign returns an error that tells the operator why this cluster cannot take over the
// bucket prefix automatically, and what to do about it.
func (w *Writer) explainForeign(ctx context.Context, t tip, foreign error) error {
	c, h := w.config, &w.succession
	if w.isNew(ctx) && t.owner != c.Replica.Cluster() {
		return foreign
	}

	if err := w.learn(ctx, t, false, false); err != nil {
		return err
	}
	if !h.missed.related {
		return foreign
	}
	if h.missed.younger && !h.wrote {
		return w.olderError("those of cluster " + artifact.Truncate(t.owner, 64))
	}

	if time.Since(h.noted) >= displacedEvery {
		err := writeNote(ctx, c.Bucket, displacedNote+c.Replica.Cluster(), "this cluster runs, and has no backup")
		if err == nil {
			h.noted = time.Now()
		}
	}

	// This process has been running since it last wrote the backup, so it cannot have lost commits.
	// The extra commits in the bucket must come from a copy of the cluster with the same ID.
	if t.owner == c.Replica.Cluster() && h.wrote {
		return fmt.Errorf("%s has commits from a copy of this cluster's data directory, so %w; if that copy is a trial, "+
			"stop it and run modmirror bucket take-over; if this machine was reset to a snapshot, stop all nodes and run "+
			"modmirror restore %[1]s into an empty directory", c.Bucket, ErrForeign)
	}
	if t.owner == c.Replica.Cluster() {
		return foreign
	}
	return fmt.Errorf("%s now belongs to cluster %.64q, so %w; if that cluster is a trial, stop it and run "+
		"modmirror bucket take-over; if it replaces this one, stop this one", c.Bucket, t.owner, ErrForeign)
}

// endDisplacement deletes the object with which this cluster announced that it had lost ownership
// of the bucket, if it wrote one.
func (w *Writer) endDisplacement(ctx context.Context) {
	if !w.succession.noted.IsZero() {
		w.succession.noted = time.Time{}
		// The error can be ignored, because the announcement expires unless it is renewed.
		_ = w.config.Bucket.Delete(ctx, displacedNote+w.config.Replica.Cluster())
	}
}

// ErrOwned means that a takeover is unnecessary, because this cluster can already write its backup
// to the bucket.
var ErrOwned = errors.New("no other history is in the way of this cluster's backup")

// TakeOver makes this cluster the owner of the prefix, on behalf of the named operator. It returns
// the previous owner's changes that will be missing from the latest restore point. Earlier restore
// points remain usable. It works on any node. If dryRun is true, it writes nothing.
func (w *Writer) TakeOver(ctx context.Context, by string, dryRun bool) (d Difference, err error) {
	c := w.config
	if err := errors.Join(c.Replica.Bucket.Supported(), c.Sync(ctx)); err != nil {
		return d, err
	}
	row := catalog.Audit{Time: time.Now(), Actor: by, Action: actionTakeOver, Reason: c.Bucket.String()}
	if err := row.Check(); err != nil {
		return d, err
	}

	for range takeOverTries {
		t, err := findTip(ctx, c.Bucket, c.Cluster)
		isBlocked := errors.Is(err, ErrForeign) || isLost(err)
		switch {
		case err == nil && (t.number == 0 || t.owner == c.Replica.Cluster()):
			return d, ErrOwned
		case err != nil && (t.number == 0 || !isBlocked):
			return d, err
		}

		d, err = w.compare(ctx, t)
		if err != nil || dryRun {
			return d, err
		}

		if err := w.beginAfter(ctx, t); errors.Is(err, errMoved) {
			continue
		} else if err != nil {
			return d, err
		}

		row.Reason = fmt.Sprintf("%.1000s after segment %d of cluster %.64q, without %d revocations, %d removals and %d versions",
			c.Bucket, t.number, t.owner, len(d.Revoked), len(d.Removed), d.Versions)
		return d, c.Replica.Proposer.Audit(ctx, row) // this also wakes the leader's shipper
	}
	return d, fmt.Errorf("cluster %.64q keeps writing to %s: stop it first: %w",
		d.Owner, c.Bucket, artifact.ErrUnavailable)
}

// beginAfter uploads a catalog snapshot and writes this cluster's first segment after t.
func (w *Writer) beginAfter(ctx context.Context, t tip) error {
	store, cluster := w.config.Bucket, w.config.Replica.Cluster()
	// If the previous owner was restored from this cluster, it would claim the prefix back
	// automatically. Refuse that claim in advance.
	if t.owner != "" && t.owner != cluster {
		if err := refuse(ctx, store, t.owner); err != nil {
			return err
		}
	}

	s := &shipper{w: w, tip: &t, stopping: true}
	defer s.dropUpload()
	first, err := s.begin(ctx)
	if err == nil {
		err = s.append(ctx, first)
	}
	if err != nil {
		return err
	}
	return errors.Join(s.writeMark(ctx), store.Delete(ctx, displacedNote+cluster))
}
