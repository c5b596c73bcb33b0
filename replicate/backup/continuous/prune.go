package continuous

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
)

const (
	firstPrune = 10 * time.Minute // the delay after becoming leader, or after a failed run
	pruneEvery = time.Hour
)

// prune deletes the segments and catalog snapshots that are not needed to restore to any time
// within --bucket-keep. If the latest restore point is missing an object, it requests a new
// snapshot instead. It returns the delay until the next run.
func (w *Writer) prune(ctx context.Context) (time.Duration, error) {
	c := w.config
	t, err := findTip(ctx, c.Bucket, c.Cluster)
	if err != nil || t.lastIntact == nil || t.owner != c.Replica.Cluster() {
		return firstPrune, err
	}

	info, err := c.Bucket.Stat(ctx, markerName)
	if err == nil {
		err = w.checkPresent(ctx, t.lastIntact)
	}
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			w.needsNewBase.Store(true)
			err = errors.Join(err, c.NoteLoss(ctx, lostCatalog))
		}
		return firstPrune, err
	}

	// Compute the cutoff from the server's timestamp on the [marker] object, if that is
	// earlier than our clock. Otherwise a leader whose clock runs ahead could erase the history.
	cutoff := time.Now().Add(-max(time.Since(info.Written), 0) - c.Keep)
	first, err := firstNumber(ctx, c.Bucket)
	if err != nil {
		return firstPrune, err
	}

	oldest, err := segmentAt(ctx, c.Bucket, first, t.number, cutoff)
	if err == nil && oldest != nil {
		err = w.deleteThrough(ctx, oldest.Base.After)
	}
	if err != nil {
		return firstPrune, err
	}
	return pruneEvery, nil
}

// checkPresent checks that all objects needed to restore up to segment s exist. If one is missing,
// the error matches [fs.ErrNotExist].
func (w *Writer) checkPresent(ctx context.Context, s *segment) error {
	store, want := w.config.Bucket, s.Base.After+1
	for n, err := range segmentNumbers(ctx, store, s.Base.After) {
		if err != nil {
			return err
		}
		if n != want {
			break
		}
		want++
	}

	if want <= s.Number {
		return fmt.Errorf("%s/%s: %w", store, segmentName(want), fs.ErrNotExist)
	}
	_, err := store.Stat(ctx, s.Base.Name)
	return err
}

// deleteThrough deletes the segments up to and including the given number, and the catalog
// snapshots that depend on them. Segments are deleted first, so that an interruption never leaves a
// restore point without its snapshot.
func (w *Writer) deleteThrough(ctx context.Context, last int64) error {
	store := w.config.Bucket
	g, groupCtx := errgroup.WithContext(ctx)
	g.SetLimit(parallelRequests)
	for n, err := range segmentNumbers(groupCtx, store, 0) {
		if err != nil {
			return errors.Join(g.Wait(), err)
		}
		if n > last {
			break
		}
		g.Go(func() error { return store.Delete(groupCtx, segmentName(n)) })
	}
	if err := g.Wait(); err != nil {
		return err
	}

	if first, err := firstNumber(ctx, store); err != nil {
		return err
	} else if first <= last {
		return fmt.Errorf("%s/%s is still there after its deletion: %w",
			store, segmentName(first), artifact.ErrUnavailable)
	}

	for o, err := range store.List(ctx, basePrefix, "") {
		if n, ok := parseBaseName(o.Name); err == nil && ok && n < last {
			err = store.Delete(ctx, o.Name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
