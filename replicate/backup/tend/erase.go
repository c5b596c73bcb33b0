package tend

import (
	"cmp"
	"context"
	"math"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
)

const (
	// batchSize is the number of zips processed together. Each batch requires a scan of all
	// manifests to see which zips are still in use.
	batchSize         = 1 << 14
	uploadGracePeriod = time.Minute // time allowed for a previous leader's uploads to finish
	sweepEvery        = time.Hour
	// sweepDelayAfterLoss is how long to wait after a blob is lost before looking for it in the
	// trash. By then, the leader has usually uploaded its own copy.
	sweepDelayAfterLoss = 30 * time.Second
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
	erasure schedule // when to look for dropped zips
	sweep   schedule // when to sweep the trash
	// sweepAll makes the next sweep examine all zips in the trash, not just the expired ones.
	sweepAll bool
	// lastMissingCount is the number of catalog changes whose blobs were missing from the bucket at
	// the previous check. An increase triggers an early search of the trash.
	lastMissingCount int

	state *state // saved progress; not loaded until the catalog has a dropped zip
	epoch uint64 // the last seen value of Retention.Epoch; a change triggers an erasure
	// firstPassEnd is the seq before which every dropped zip has been erased at least once.
	firstPassEnd int64
	// secondPassEnd is the seq at which the scheduled second pass stops. That pass starts at
	// state.Erased.
	secondPassEnd int64
	// secondPassAt is when the second pass is due, or zero if none is scheduled.
	secondPassAt time.Time

	erasedOrphans []artifact.DroppedZip // the orphaned zips of the last successful pass
}

// lead moves dropped zips to the trash and sweeps the trash, for as long as this node is the
// leader.
func (e *eraser) lead(ctx context.Context) {
	defer e.recordResult(jobErase, nil)
	defer e.recordResult(jobSweep, nil)

	for e.config.Replica.IsActiveLeader() {
		e.watchLosses(ctx)

		epoch := e.config.Replica.Retention.Epoch()
		if epoch != e.epoch || e.leftoverSeq.Load() != nil || e.erasure.isDue() {
			e.epoch = epoch
			err := cmp.Or(e.eraseDue(ctx), e.eraseOrphans(ctx))
			e.erasure.next(e.nextErasureDelay(), err)
			e.recordResult(jobErase, err)
		}

		if e.sweep.isDue() {
			err := e.sweepTrash(ctx)
			e.sweep.next(sweepEvery, err)
			e.recordResult(jobSweep, err)
		}

		if !task.Sleep(ctx, tick) {
			return
		}
	}
}

// watchLosses schedules an early sweep when more blobs go missing from the bucket, because the
// trash may still have copies.
func (e *eraser) watchLosses(ctx context.Context) {
	// The error can be ignored here, because the catalog logs any damage that it finds.
	p, _ := e.config.Replica.Bucket.Progress(ctx, e.config.Bucket.String())
	if soon := time.Now().Add(sweepDelayAfterLoss); len(p.Missing) > e.lastMissingCount && soon.Before(e.sweep.at) {
		e.sweep.at = soon
	}
	e.lastMissingCount = len(p.Missing)
}

// nextErasureDelay returns how long to wait before calling eraseDue again, if no new zip is
// dropped.
func (e *eraser) nextErasureDelay() time.Duration {
	if e.secondPassAt.IsZero() {
		return sweepEvery
	}
	return uploadGracePeriod
}

// eraseDue erases the zips that were recently dropped from the catalog. After a delay, it erases
// them a second time, in case a late upload has recreated them. It does not contact the bucket if
// the catalog lists no dropped zips.
func (e *eraser) eraseDue(ctx context.Context) error {
	c := e.config
	leftover := e.leftoverSeq.Swap(nil)
	if e.state == nil {
		if err := e.loadState(ctx); err != nil {
			return err
		}
		if e.state == nil { // the catalog has no dropped zips
			return nil
		}
		e.firstPassEnd = e.state.Erased
	}
	if leftover != nil {
		e.firstPassEnd = min(e.firstPassEnd, *leftover)
	}

	// eraseRange iterates in module order, not seq order, so it may miss a drop that is committed
	// while it runs. The next call must find such a drop, so do not advance beyond the catalog's
	// current end.
	end, _ := c.Replica.Catalog.Root()
	next, err := e.eraseRange(ctx, e.firstPassEnd, math.MaxInt64)
	if err != nil {
		return err
	}
	e.firstPassEnd = min(next, end)

	progress, err := c.Replica.Bucket.Progress(ctx, c.Bucket.String())
	// The second pass waits for a previous leader's uploads to time out, and for this leader's
	// uploads to reach the catalog changes that dropped the zips. After that, no upload can
	// recreate them.
	isSecondPassDue := !e.secondPassAt.IsZero() && !time.Now().Before(e.secondPassAt) && progress.Seq >= e.secondPassEnd
	if err == nil && isSecondPassDue {
		if _, err := e.eraseRange(ctx, e.state.Erased, e.secondPassEnd); err != nil {
			return err
		}
		e.state.Erased, e.secondPassAt = e.secondPassEnd, time.Time{}
		err = e.save(ctx, eraseState, *e.state)
	}

	if e.secondPassAt.IsZero() && e.firstPassEnd > e.state.Erased {
		e.secondPassEnd, e.secondPassAt = e.firstPassEnd, time.Now().Add(uploadGracePeriod)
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
func (e *eraser) eraseRange(ctx context.Context, from, to int64) (next int64, eraseErr error) {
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

		found, err := e.exists(ctx, bucket.BlobName(z.Ref.Digest))
		if err != nil {
			if !e.affectsOneObject(ctx, err) {
				return from, err
			}
			eraseErr = err
		}
		if found {
			batch = append(batch, z)
		}

		if len(batch) == batchSize {
			eraseErr = cmp.Or(eraseErr, e.eraseBatch(ctx, batch))
			batch = nil
		}
	}
	return next, cmp.Or(eraseErr, e.eraseBatch(ctx, batch))
}

// eraseBatch erases the zips in batch that no manifest refers to. If an error affects only one zip,
// it continues with the others, and returns the last such error.
func (e *eraser) eraseBatch(ctx context.Context, batch []artifact.DroppedZip) error {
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

	var objectErr error
	for _, z := range batch {
		if err := e.erase(ctx, z, refs); err != nil {
			if !e.affectsOneObject(ctx, err) {
				return err
			}
			objectErr = err
		}
	}
	return objectErr
}

// erase moves a zip to the trash, unless it is in use again.
func (e *eraser) erase(ctx context.Context, z artifact.DroppedZip, refs *references) error {
	d := z.Ref.Digest
	if free, err := refs.isErasable(ctx, z); !free {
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

	if free, err := refs.isErasable(ctx, z); !free { // check again, since copying may have taken minutes
		return err
	}
	err := e.delete(ctx, bucket.BlobName(d))
	// The zip may have been published again just before the delete. Check even after an error,
	// because the delete may still have taken effect.
	if free, _ := refs.isErasable(ctx, z); !free {
		// Sweep the trash right away, so that the zip is restored from it.
		e.sweep.at = time.Time{}
		e.sweepAll = true
	}

	if err == nil {
		e.metrics.erased.Inc()
		e.config.Log.Debug("a zip has moved to the trash of the bucket", "digest", d)
	}
	return err
}
