package tend

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup/continuous"
)

const (
	// batchSize is the number of zips processed together. Each batch requires a scan of all
	// manifests to see which zips are still in use.
	batchSize  = 1 << 14
	lateUpload = time.Minute // time allowed for a previous leader's uploads to finish
	sweepEvery = time.Hour
	// lossSweep is how long to wait after a blob is lost before looking for it in the trash. By
	// then, the leader has usually uploaded its own copy.
	lossSweep = 30 * time.Second
)

// An eraser runs on the leader. It moves dropped zips to the bucket's trash, and periodically
// sweeps the trash, deleting expired zips and restoring those that are needed again. It is not safe
// for concurrent use.
//
// A drop is the catalog's record that a zip was dropped or removed. An upload in flight could
// recreate the zip after it is erased, so each drop gets two passes: one immediately, and one after
// all such uploads must have finished.
type eraser struct {
	*Maintainer
	erasure, sweep schedule
	// thorough makes the next trash cleanup examine all zips, not just the expired ones.
	thorough bool
	// missing is the number of catalog changes whose blobs were missing from the bucket at the
	// previous check. An increase triggers an early search of the trash.
	missing int

	state *state // saved progress; not loaded until the catalog has a dropped zip
	epoch uint64 // the last seen value of Retention.Epoch
	// looked tracks the progress of erasing. Every zip that the catalog dropped before this seq has
	// been erased from the bucket at least once.
	looked int64
	// again is the seq up to which dropped zips will be erased a second time, in case a late upload
	// has recreated them.
	again int64
	// againAt is when the second erasure is due, or zero if none is scheduled.
	againAt time.Time
}

// lead moves dropped zips to the trash and cleans up the trash for as long as this node is the
// leader.
func (e *eraser) lead(ctx context.Context) {
	defer e.report(jobErase, nil)
	defer e.report(jobSweep, nil)

	for e.config.Replica.IsActiveLeader() {
		e.watchLosses(ctx)

		epoch := e.config.Replica.Retention.Epoch()
		if epoch != e.epoch || e.leftover.Load() != nil || e.erasure.isDue() {
			e.epoch = epoch
			err := e.eraseDue(ctx)
			e.erasure.next(e.nextLook(), err)
			e.report(jobErase, err)
		}

		if e.sweep.isDue() {
			err := e.sweepTrash(ctx)
			e.sweep.next(sweepEvery, err)
			e.report(jobSweep, err)
		}

		if !artifact.Sleep(ctx, tick) {
			return
		}
	}
}

// watchLosses schedules an early sweep when more blobs go missing from the bucket, because the
// trash may still have copies.
func (e *eraser) watchLosses(ctx context.Context) {
	// The error can be ignored here, because the catalog logs any damage that it finds.
	p, _ := e.config.Replica.Bucket.Progress(ctx, e.config.Bucket.String())
	if soon := time.Now().Add(lossSweep); len(p.Missing) > e.missing && soon.Before(e.sweep.at) {
		e.sweep.at = soon
	}
	e.missing = len(p.Missing)
}

// isObjectFault reports whether err affects only one object, such as a locked or archived one. Work
// on the other objects should then continue.
func (mt *Maintainer) isObjectFault(ctx context.Context, err error) bool {
	if errors.Is(err, errInterrupted) || isNotOwner(err) {
		return false
	}
	return errors.Is(err, errKept) || continuous.Answers(ctx, mt.config.Bucket)
}

func (e *eraser) nextLook() time.Duration {
	if e.againAt.IsZero() {
		return sweepEvery
	}
	return lateUpload
}

// eraseDue erases the zips that were recently dropped from the catalog. After a delay, it erases
// them a second time, in case a late upload has recreated them. It does not contact the bucket if
// the catalog lists no dropped zips.
func (e *eraser) eraseDue(ctx context.Context) error {
	c := e.config
	leftover := e.leftover.Swap(nil)
	if e.state == nil {
		if err := e.loadState(ctx); e.state == nil {
			return err
		}
		e.looked = e.state.Erased
	}
	if leftover != nil {
		e.looked = min(e.looked, *leftover)
	}

	// eraseRange iterates in module order, not seq order, so it may miss a drop that is committed
	// while it runs. Do not advance e.looked beyond the catalog's current end.
	end, _ := c.Replica.Catalog.Root()
	next, err := e.eraseRange(ctx, e.looked, math.MaxInt64)
	if err != nil {
		return err
	}
	e.looked = min(next, end)

	p, err := c.Replica.Bucket.Progress(ctx, c.Bucket.String())
	isSecondPassDue := !e.againAt.IsZero() && !time.Now().Before(e.againAt) && p.Seq >= e.again
	if err == nil && isSecondPassDue {
		if _, err := e.eraseRange(ctx, e.state.Erased, e.again); err != nil {
			return err
		}
		e.state.Erased, e.againAt = e.again, time.Time{}
		err = e.save(ctx, eraseState, *e.state)
	}

	if e.againAt.IsZero() && e.looked > e.state.Erased {
		e.again, e.againAt = e.looked, time.Now().Add(lateUpload)
	}
	return err
}

// loadState loads e.state from the bucket, but only if the catalog has at least one dropped zip.
func (e *eraser) loadState(ctx context.Context) error {
	for _, err := range e.config.Replica.Retention.Dropped(ctx) {
		if err != nil {
			return err
		}
		s, err := e.load(ctx, eraseState)
		if err == nil {
			e.state = &s
		}
		return err
	}
	return nil
}

// eraseRange erases the zips that were dropped by the catalog changes in [from, to). It returns the
// seq that follows the last such change.
func (e *eraser) eraseRange(ctx context.Context, from, to int64) (next int64, failed error) {
	var batch []artifact.DroppedZip
	next = from
	for z, err := range e.config.Replica.Retention.Dropped(ctx) {
		if err != nil {
			return from, err
		}
		if z.Seq < from || z.Seq >= to {
			continue
		}
		next = max(next, z.Seq+1)

		if found, err := e.exists(ctx, bucket.BlobName(z.Ref.Digest)); err != nil && e.isObjectFault(ctx, err) {
			failed = err
		} else if err != nil {
			return from, err
		} else if found {
			batch = append(batch, z)
		}

		if len(batch) == batchSize {
			failed = cmp.Or(failed, e.eraseBatch(ctx, batch))
			batch = nil
		}
	}
	return next, cmp.Or(failed, e.eraseBatch(ctx, batch))
}

func (e *eraser) eraseBatch(ctx context.Context, batch []artifact.DroppedZip) (kept error) {
	if len(batch) == 0 {
		return nil
	}

	refs := e.newReferences()
	for _, z := range batch {
		refs.live[z.Ref.Digest] = false
	}
	if err := refs.read(ctx); err != nil {
		return err
	}

	for _, z := range batch {
		switch err := e.erase(ctx, z, refs); {
		case err != nil && e.isObjectFault(ctx, err):
			kept = err
		case err != nil:
			return err
		}
	}
	return kept
}

// erase moves a zip to the trash, unless it is in use again.
func (e *eraser) erase(ctx context.Context, z artifact.DroppedZip, refs *references) error {
	d := z.Ref.Digest
	if free, err := refs.isFree(ctx, z); !free {
		return err
	}
	if err := e.checkOwner(ctx); err != nil {
		return err
	}

	if err := e.copy(ctx, bucket.BlobName(d), trashName(d), d); err != nil {
		return err
	}
	if expires := time.Now().Add(e.config.TrashKeep); expires.Before(e.sweep.at) {
		e.sweep.at = expires
	}

	if free, err := refs.isFree(ctx, z); !free { // check again, since copying may have taken minutes
		return err
	}
	err := e.delete(ctx, bucket.BlobName(d))
	// The zip may have been published again just before the delete. Check even after an error,
	// because the delete may still have taken effect.
	if free, _ := refs.isFree(ctx, z); !free {
		// Process the trash right away, so that the zip is restored from it.
		e.sweep.at = time.Time{}
		e.thorough = true
	}

	if err == nil {
		e.metrics.erased.Inc()
		e.config.Log.Debug("a zip has moved to the trash of the bucket", "digest", d)
	}
	return err
}
