package tend

import (
	"cmp"
	"context"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
)

// sweepTrash copies back the zips that are in use again, and deletes expired ones.
func (e *eraser) sweepTrash(ctx context.Context) (failed error) {
	p, err := e.config.Replica.Bucket.Progress(ctx, e.config.Bucket.String())
	if err != nil {
		return err
	}

	// If blobs are missing from the bucket, examine the whole trash, since it may contain copies of
	// them.
	all := e.thorough || len(p.Missing) > 0
	batch := map[artifact.Digest]time.Time{}
	for o, err := range e.config.Bucket.List(ctx, trashPrefix, "") {
		if err != nil {
			return err
		}
		if d, ok := digestOf(o.Name, trashName); ok && (all || time.Since(o.Written) >= e.config.TrashKeep) {
			batch[d] = o.Written
		}
		if len(batch) == batchSize {
			failed = cmp.Or(failed, e.sweepBatch(ctx, batch))
			clear(batch)
		}
	}

	failed = cmp.Or(failed, e.sweepBatch(ctx, batch))
	if failed == nil {
		e.thorough = false
	}
	return failed
}

// sweepBatch processes a batch of zips in the trash, restoring those that are needed again and
// deleting expired ones. The map gives the time at which each zip was moved to the trash.
func (e *eraser) sweepBatch(ctx context.Context, written map[artifact.Digest]time.Time) (kept error) {
	if len(written) == 0 {
		return nil
	}

	refs := e.newReferences()
	for d := range written {
		refs.live[d] = false
	}
	if err := refs.read(ctx); err != nil {
		return err
	}

	drops := map[artifact.Digest]artifact.DroppedZip{}
	for z, err := range e.config.Replica.Retention.Dropped(ctx) {
		if err != nil {
			return err
		}
		if _, ok := written[z.Ref.Digest]; ok {
			drops[z.Ref.Digest] = z
		}
	}

	now, err := e.serverTime(ctx)
	if err != nil {
		return err
	}
	for d, at := range written {
		z, dropped := drops[d]
		expired := now.Sub(at) >= e.config.TrashKeep
		needless := false
		switch {
		case refs.live[d]:
			needless, err = e.copyBack(ctx, d, expired)
		case dropped && expired:
			needless, err = refs.isFree(ctx, z)
		default:
			continue
		}

		if needless && expired {
			err = e.delete(ctx, trashName(d))
		}
		if err != nil && e.isObjectFault(ctx, err) {
			kept = err
		} else if err != nil {
			return err
		}
	}
	return kept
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

// copyBack restores a zip from the trash if blobs/ lacks it. If verify is true, it also checks an
// existing object and replaces it if damaged. The result is true only if the existing object was
// checked and found intact.
func (e *eraser) copyBack(ctx context.Context, d artifact.Digest, verify bool) (intact bool, err error) {
	if !verify {
		if found, err := e.exists(ctx, bucket.BlobName(d)); found || err != nil {
			return false, err
		}
	} else if err := e.verify(ctx, bucket.BlobName(d), d); !isLost(err) {
		return err == nil, err
	}

	if err := e.verify(ctx, trashName(d), d); isLost(err) {
		return false, nil // the trash copy is unusable too; the scrub will report the loss
	} else if err != nil {
		return false, err
	}
	if err := e.checkOwner(ctx); err != nil {
		return false, err
	}

	err = e.copy(ctx, trashName(d), bucket.BlobName(d), d)
	if err == nil {
		e.config.Log.Info("a zip is in use again, and was copied back from the trash of the bucket", "digest", d)
	}
	return false, err
}
