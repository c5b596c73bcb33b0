package upkeep

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// To limit the load, each search of the catalog is followed by a pause. The pause is
// locatePauseFactor times as long as the search, up to maxLocatePause.
const (
	locatePauseFactor = 9
	maxLocatePause    = time.Minute
)

// locate finds out which versions the lost (damaged or vanished) blobs belong to, and passes the
// blobs to the puller for repair. It has to search the catalog for their digests, so it handles all
// waiting blobs in one search. It runs until ctx is done.
func (sy *Syncer) locate(ctx context.Context) {
	for {
		wanted := sy.takeOverflow()
		if len(wanted) == 0 {
			select {
			case d := <-sy.losses.toLocate:
				wanted[d] = true
			case <-ctx.Done():
				return
			}
		}

		// Include any other queued blobs in the same search.
		for range cap(sy.losses.toLocate) {
			select {
			case d := <-sy.losses.toLocate:
				wanted[d] = true
			default:
			}
		}

		begin := time.Now()
		sy.locateAll(ctx, wanted)
		if !task.Sleep(ctx, min(locatePauseFactor*time.Since(begin), maxLocatePause)) {
			return
		}
	}
}

// locateAll searches the catalog once for the wanted blobs. It queues a repair for each blob that a
// manifest refers to, and forgets the others.
func (sy *Syncer) locateAll(ctx context.Context, wanted map[artifact.Digest]bool) {
	readAll := true
	for c, err := range sy.config.Catalog.Changes(ctx, 0) {
		if err != nil { // one row may be damaged; continue with the others
			readAll = false
			continue
		}

		for k, ref := range blobsOf(c.Manifest) {
			if !wanted[ref.Digest] || sy.config.Gate.IsKnownForgery(c.Manifest, k) {
				continue
			}
			delete(wanted, ref.Digest)
			if sy.losses.setVersion(ref.Digest, c.Manifest.Module, k) {
				sy.queueRepair(ctx, c, k, ref)
			}
		}
		if len(wanted) == 0 {
			return
		}
	}

	if !readAll || ctx.Err() != nil {
		// Do not forget the remaining blobs, because an unread row may refer to them.
		for d := range wanted {
			err := fmt.Errorf("cannot find its version, because a part of the catalog is unreadable: %w",
				artifact.ErrUnavailable)
			sy.losses.recordFailure(d, time.Time{}, err) // no further attempt is scheduled
		}
		return
	}

	for d := range wanted {
		sy.forgetLoss(d)
	}
}

// takeOverflow recovers the lost blobs that [losses.queueLocate] could not queue because its
// channel was full. If that has happened since the last call, it returns all unrepaired blobs that
// the puller is not tracking yet. Otherwise it returns an empty map.
func (sy *Syncer) takeOverflow() map[artifact.Digest]bool {
	wanted := map[artifact.Digest]bool{}
	sy.losses.mu.Lock()
	defer sy.losses.mu.Unlock()
	if !sy.losses.overflowed {
		return wanted
	}

	sy.losses.overflowed = false
	for d := range sy.losses.unrepaired {
		if !sy.puller.isMissing(d) {
			wanted[d] = true
		}
	}
	return wanted
}

// forgetLoss gives up on repairing a lost blob that no manifest references, and marks the blob as
// unneeded in the store.
func (sy *Syncer) forgetLoss(d artifact.Digest) {
	sy.losses.mu.Lock()
	delete(sy.losses.unrepaired, d)
	sy.losses.mu.Unlock()
	if err := sy.config.Store.MarkUnneeded(d); err != nil && !errors.Is(err, fs.ErrNotExist) {
		sy.log.Warn("cannot mark a damaged blob as unreferenced", "digest", d, "err", err)
	}
}
