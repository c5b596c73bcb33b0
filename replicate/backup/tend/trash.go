package tend

import (
	"cmp"
	"context"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
)

// sweepTrash goes through the bucket's trash. It restores the zips that are in use again, and
// deletes those that have expired.
func (e *eraser) sweepTrash(ctx context.Context) (sweepErr error) {
	p, err := e.config.Replica.Bucket.Progress(ctx, e.config.Bucket.String())
	if err != nil {
		return err
	}

	// If blobs are missing from the bucket, examine the whole trash, since it may contain copies of
	// them.
	all := e.sweepAll || len(p.Missing) > 0
	batch := map[artifact.Digest]time.Time{}
	for o, err := range e.config.Bucket.List(ctx, bucket.Trash, "") {
		if err != nil {
			return err
		}
		if d, ok := digestOf(o.Name, trashName); ok && (all || time.Since(o.Written) >= e.config.TrashKeep) {
			batch[d] = o.Written
		}
		if len(batch) == batchSize {
			sweepErr = cmp.Or(sweepErr, e.sweepBatch(ctx, batch))
			clear(batch)
		}
	}

	sweepErr = cmp.Or(sweepErr, e.sweepBatch(ctx, batch))
	if sweepErr == nil {
		e.sweepAll = false
	}
	return sweepErr
}

// sweepBatch processes a batch of zips in the trash, restoring those that are needed again and
// deleting expired ones. The map gives the time at which each zip was moved to the trash.
func (e *eraser) sweepBatch(ctx context.Context, trashedAt map[artifact.Digest]time.Time) error {
	if len(trashedAt) == 0 {
		return nil
	}

	// Register the digests to look for. refs.read marks those that are in use as live.
	refs := e.newReferences()
	for d := range trashedAt {
		refs.live[d] = false
	}
	if err := refs.read(ctx); err != nil {
		return err
	}

	drops := map[artifact.Digest]artifact.DroppedZip{}
	for z, err := range e.unwantedZips(ctx) {
		if err != nil {
			return err
		}
		if _, ok := trashedAt[z.Ref.Digest]; ok {
			drops[z.Ref.Digest] = z
		}
	}

	now, err := e.serverTime(ctx)
	if err != nil {
		return err
	}

	var objectErr error
	for d, at := range trashedAt {
		z, dropped := drops[d]
		expired := now.Sub(at) >= e.config.TrashKeep
		canDelete := false
		switch {
		case refs.live[d] && expired:
			canDelete, err = e.verifyOrRestore(ctx, d)
		case refs.live[d]:
			err = e.restoreIfMissing(ctx, d)
		case dropped && expired:
			canDelete, err = refs.isErasable(ctx, z)
		default:
			continue
		}

		if canDelete {
			err = e.delete(ctx, trashName(d))
		}
		if err != nil {
			if !e.affectsOneObject(ctx, err) {
				return err
			}
			objectErr = err
		}
	}
	return objectErr
}

// serverTime returns the bucket server's current time, by writing an object and reading its
// timestamp. Using it keeps a wrong local clock from emptying the trash early.
func (e *eraser) serverTime(ctx context.Context) (time.Time, error) {
	if err := e.save(ctx, eraseState, *cmp.Or(e.state, &state{})); err != nil {
		return time.Time{}, err
	}
	o, err := e.config.Bucket.Stat(ctx, eraseState)
	return o.Written, err
}

// restoreIfMissing restores a zip from the trash if blobs/ lacks it.
func (e *eraser) restoreIfMissing(ctx context.Context, d artifact.Digest) error {
	if found, err := e.exists(ctx, bucket.BlobName(d)); found || err != nil {
		return err
	}
	return e.restore(ctx, d)
}

// verifyOrRestore reports whether blobs/ already had an intact copy of a zip. If that copy is
// missing or damaged, it restores the zip from the trash.
func (e *eraser) verifyOrRestore(ctx context.Context, d artifact.Digest) (wasIntact bool, err error) {
	err = verify(ctx, e.config.Bucket, bucket.BlobName(d), d)
	if isLost(err) {
		return false, e.restore(ctx, d)
	}
	return err == nil, err
}

// restore copies a zip from the trash back to blobs/.
func (e *eraser) restore(ctx context.Context, d artifact.Digest) error {
	err := verify(ctx, e.config.Bucket, trashName(d), d)
	if isLost(err) {
		return nil // the trash copy is unusable too; the scrub will report the loss
	}
	if err != nil {
		return err
	}
	if err := e.checkOwner(ctx); err != nil {
		return err
	}

	if err := e.copy(ctx, trashName(d), bucket.BlobName(d), d); err != nil {
		return err
	}
	e.config.Log.Info("a zip is in use again, and was copied back from the trash of the bucket", "digest", d)
	return nil
}
