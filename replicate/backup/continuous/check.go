package continuous

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
)

// repairWait is how long [AwaitRepair] waits. The upload of a large catalog can take longer.
const repairWait = time.Minute

// CheckLatest reads the objects in log/ and catalog/ that a restore of the latest state needs. If one
// is lost or damaged, it records that loss, and the leader then starts over from a new base. The
// result is the name of the base that must be replaced, or "" if the backup is intact.
func (c Cluster) CheckLatest(ctx context.Context, store bucket.Store) (brokenBase string, _ error) {
	chain, err := openChain(ctx, store)
	if err != nil {
		return "", err
	}

	err = chain.readLatest(ctx)
	if !isLost(err) && !IsUnreadable(ctx, store, err) {
		return "", err
	}
	// NoteLoss would add no entry after an earlier loss, which the leader has already handled.
	return chain.newest.Base.Name, c.audit(ctx, catalog.ActionBucketLoss, lostCatalog, catalog.Facts{})
}

// AwaitRepair waits until the backup no longer depends on the result of [Cluster.CheckLatest].
func AwaitRepair(ctx context.Context, store bucket.Store, brokenBase string) error {
	for end := time.Now().Add(repairWait); time.Now().Before(end) && task.Sleep(ctx, shipEvery/2); {
		chain, err := openChain(ctx, store)
		if err != nil {
			return err
		}
		if chain.newest.Base.Name != brokenBase {
			return chain.readLatest(ctx)
		}
	}
	return fmt.Errorf("the bucket has lost %s, so a restore fails until the leader has uploaded the catalog again; "+
		"see modmirror cluster status", lostCatalog)
}

// CountGaps returns the number of segments that are missing between the oldest and the newest. The
// restore points from each gap to the next base are lost.
func CountGaps(ctx context.Context, store bucket.Store) (missing int64, _ error) {
	var previous int64
	for n, err := range segmentNumbers(ctx, store, 0) {
		if err != nil {
			return 0, err
		}
		if previous > 0 {
			missing += n - previous - 1
		}
		previous = n
	}
	return missing, nil
}

// readLatest verifies the checksums of the newest base, and of the segments after it.
func (c chain) readLatest(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(parallelRequests)

	g.Go(func() error { return readBase(ctx, c.store, c.newest.Base) })
	for n := c.newest.Base.After + 1; n <= c.last && ctx.Err() == nil; n++ {
		g.Go(func() error {
			_, err := readSegment(ctx, c.store, n)
			return err
		})
	}
	return g.Wait()
}

// readBase verifies the size and the gzip checksum of a base, without using the disk.
func readBase(ctx context.Context, store bucket.Store, b base) error {
	r, _, err := store.Get(ctx, b.Name)
	if err != nil {
		return err
	}
	defer r.Close()

	var size int64
	in, err := gzip.NewReader(r)
	if err == nil {
		size, err = io.Copy(io.Discard, io.LimitReader(in, b.Size+1))
	}
	if err == nil && size != b.Size {
		err = fmt.Errorf("it has %d of %d bytes", size, b.Size)
	}

	if err == nil || ctx.Err() != nil || errors.Is(err, artifact.ErrUnavailable) {
		return err
	}
	return damaged(store, b.Name, err)
}
