package tend

import (
	"context"
	"iter"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
)

// unwantedZips iterates over the dropped zips, and then over the orphaned zips of removed versions.
// It may yield a digest twice.
func (mt *Maintainer) unwantedZips(ctx context.Context) iter.Seq2[artifact.DroppedZip, error] {
	return func(yield func(artifact.DroppedZip, error) bool) {
		for z, err := range mt.config.Replica.Retention.Dropped(ctx) {
			if !yield(z, err) {
				return
			}
		}

		orphans, err := mt.config.Replica.Retention.RemovedOrphans(ctx)
		if err != nil {
			yield(artifact.DroppedZip{}, err)
			return
		}
		for _, z := range orphans {
			if !yield(z, nil) {
				return
			}
		}
	}
}

// eraseOrphans erases the orphaned zips of removed versions. One pass is enough, because this cluster
// uploads only the zips of its own manifests.
func (e *eraser) eraseOrphans(ctx context.Context) error {
	orphans, err := e.config.Replica.Retention.RemovedOrphans(ctx)
	if err != nil {
		return err
	}
	if slices.Equal(orphans, e.erasedOrphans) {
		return nil
	}

	var batch []artifact.DroppedZip
	for _, z := range orphans {
		found, err := e.exists(ctx, bucket.BlobName(z.Ref.Digest))
		if err != nil {
			return err
		}
		if found && !slices.ContainsFunc(batch, func(b artifact.DroppedZip) bool { return b.Ref == z.Ref }) {
			batch = append(batch, z)
		}
	}
	if err := e.eraseBatch(ctx, batch); err != nil {
		return err
	}

	e.erasedOrphans = orphans
	return nil
}
