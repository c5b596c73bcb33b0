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
// A trial is a copy of a cluster that runs beside the original, for a test.

const (
	// ClaimWait is how long a restored or recovered cluster waits for the owner of its prefix to
	// answer. The owner looks for claims in every second round of its shipper.
	ClaimWait = 3 * shipEvery

	// These timeouts limit how long CatchUp delays the start of a node.
	startTipTimeout     = 3 * time.Second  // for finding the end of the chain
	startCompareTimeout = 30 * time.Second // for comparing the catalogs

	takeOverTries = 3
)

// errClaiming means that the owner still has time to answer.
var errClaiming = errors.New("the owner of the prefix may still answer")

// A succession is what a writer knows about the other cluster that owns its prefix. It belongs to
// the goroutine that holds Writer.running.
type succession struct {
	owner   string     // the id of that cluster; "": there was no comparison yet
	number  int64      // the number of the newest segment at the comparison
	missed  Difference // its restrictions are in force here, unless the owner has displaced this cluster
	claimed time.Time  // when this cluster wrote its claim; zero: there is none
	noted   time.Time  // when this cluster last wrote that it is displaced
	wrote   bool       // this process has owned the prefix
}

// CatchUp takes the restrictions that the bucket has and the cluster lacks, if this node leads. A
// node calls it before [Writer.Run] and before it serves, so that a revoked token never works again.
// After a failure, Run does the same work.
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

// RunReadOnly replaces [Writer.Run] in a trial. It repeats the work of CatchUp until that succeeds
// or ctx ends.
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

// learnFromChain commits the restrictions that the cluster has missed, and writes nothing to the
// bucket. The timeout applies only to finding the end of the chain.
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
	used, _ := w.config.Replica.Catalog.BucketAddress(ctx) // the catalog reports its own damage
	st, _ := w.config.Replica.Own.State(ctx)
	return used == "" && st.Refounded.IsZero()
}

// admit returns nil if the cluster may append to a chain. t and found are the results of findTip.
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
		w.succession.claimed = time.Time{} // the owner may not have reached the bucket either
	}
	return err
}

// inherit returns nil if the cluster may take over its predecessor's prefix without an operator.
func (w *Writer) inherit(ctx context.Context, t tip) error {
	store, cluster, h := w.config.Bucket, w.config.Replica.Cluster(), &w.succession

	// If the cluster was restored from this very chain, the operator has seen and accepted the losses.
	chosen, err := w.config.Replica.Catalog.Succeeds(ctx, chainEnd(t.owner, t.number))
	if err == nil {
		err = w.learn(ctx, t, true, chosen)
	}
	if err != nil {
		return err
	}

	refused, err := readNote(ctx, store, refusedNote+cluster)
	grown := t.number != h.number
	if err == nil && refused == "" && grown { // an older release does not answer claims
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

// chainEnd returns the name under which a restore records the end of its chain as a predecessor.
func chainEnd(owner string, number int64) string { return fmt.Sprint(owner, "/", number) }

func (w *Writer) olderError(missed string) error {
	return fmt.Errorf("%s has newer commits than this cluster (%s), so %w; to get them, stop all nodes and run "+
		"modmirror restore %[1]s into an empty directory, which undoes the changes made here; "+
		"to go on without them, run modmirror bucket take-over",
		w.config.Bucket, missed, ErrForeign)
}

// learn compares the cluster with the chain, once for each owner, and takes the restrictions that it
// has missed. It takes none from a cluster that began later, which may be a trial. If complete is set,
// the cluster is known to miss nothing.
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

// contains reports whether the newest segment proves that the cluster has all its versions and rules.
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

// explainForeign returns the error for a cluster that cannot take the prefix over by itself.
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

	if t.owner == c.Replica.Cluster() && h.wrote { // a process that has not stopped has lost no commits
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

// endDisplacement deletes the cluster's note that it has no backup.
func (w *Writer) endDisplacement(ctx context.Context) {
	if !w.succession.noted.IsZero() {
		w.succession.noted = time.Time{}
		_ = w.config.Bucket.Delete(ctx, displacedNote+w.config.Replica.Cluster()) // otherwise it expires
	}
}

// ErrOwned means that there is nothing to take over.
var ErrOwned = errors.New("no other history is in the way of this cluster's backup")

// TakeOver makes this cluster the owner of the prefix. It returns the changes of the old owner that
// the last moment of the backup then lacks. Earlier moments stay restorable. It works on any node.
// by names the operator. With dryRun, it writes nothing.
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

// beginAfter appends a first segment of this cluster to the chain that ends with t.
func (w *Writer) beginAfter(ctx context.Context, t tip) error {
	store, cluster := w.config.Bucket, w.config.Replica.Cluster()
	if t.owner != "" && t.owner != cluster { // if it descends from this cluster, it would claim the prefix again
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
