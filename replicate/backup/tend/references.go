package tend

import (
	"context"
	"errors"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

// manifestsPerPause is the number of manifests to read between pauses.
const manifestsPerPause = 4096

// references tracks which blobs of a batch are still in use by a manifest.
type references struct {
	*Maintainer
	// live has an entry for each blob being checked. The value is true if a manifest refers to the
	// blob.
	live map[artifact.Digest]bool
	// next is the seq of the first catalog change that has not been scanned yet.
	next int64
}

func (mt *Maintainer) newReferences() *references {
	return &references{Maintainer: mt, live: map[artifact.Digest]bool{}}
}

// read scans all manifests to fill r.live. It fails unless this cluster owns the bucket prefix.
func (r *references) read(ctx context.Context) error {
	if err := r.checkOwner(ctx); err != nil {
		return err
	}

	r.next, _ = r.config.Replica.Catalog.Root() // set before the scan, so catchUp sees concurrent changes
	count := 0
	for man, err := range r.config.Replica.Catalog.Manifests(ctx) {
		if err != nil {
			return err
		}
		r.add(man)

		count++
		if count%manifestsPerPause == 0 {
			task.Sleep(ctx, time.Millisecond) // yield the CPU to client requests
		}
	}

	return r.catchUp(ctx)
}

// catchUp updates r.live with the catalog changes committed since the last scan. It fails if this
// node is no longer the leader.
func (r *references) catchUp(ctx context.Context) error {
	if !r.config.Replica.IsActiveLeader() {
		return errInterrupted
	}
	if err := r.config.Settle(ctx); err != nil {
		return err
	}

	for c, err := range r.config.Replica.Catalog.Changes(ctx, r.next) {
		if err != nil {
			return err
		}
		r.add(c.Manifest)
		r.next = c.Seq + 1
	}
	return nil
}

func (r *references) add(man artifact.Manifest) {
	for _, ref := range catalog.BlobRefs(man) {
		if _, tracked := r.live[ref.Digest]; tracked {
			r.live[ref.Digest] = true
		}
	}
}

// isErasable reports whether the catalog still marks z for erasure, and no manifest references it.
func (r *references) isErasable(ctx context.Context, z artifact.DroppedZip) (bool, error) {
	if err := r.catchUp(ctx); err != nil {
		return false, err
	}
	if isOrphan := z.Seq == 0; isOrphan {
		err := r.config.Replica.Retention.CheckRemoved(ctx, z.Module)
		if _, isRemoved := errors.AsType[*artifact.RemovedError](err); isRemoved {
			return !r.live[z.Ref.Digest], nil
		}
		return false, err
	}

	_, dropped, err := r.config.Replica.Retention.LastDrop(ctx, z.Module)
	return err == nil && dropped && !r.live[z.Ref.Digest], err
}
