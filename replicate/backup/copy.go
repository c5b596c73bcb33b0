package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/progress"
	"modmirror/mirror/store"
	"modmirror/mirror/store/bucket"
)

// copier copies blobs into a store, for a backup or a restore.
type copier struct {
	sources  []blobSource  // in order of preference
	verify   bool          // read the blobs that are already stored, and replace damaged ones
	limit    *rate.Limiter // in bytes per second; nil means unlimited
	progress *progress.Bar
	checker  *checker // checks the go.sum hashes of each stored blob; nil for a backup
	// skipsDamaged makes the copy go on if the source has lost a blob. The caller must handle skipped.
	skipsDamaged bool
	damagedPacks []string // the encrypted files of which only a part was readable

	// liveBucket is the cluster's --bucket, or "". If it is set, a blob that is missing from a node
	// is not a sign of damage, because it may be stored only in the bucket.
	liveBucket string

	mu            sync.Mutex // guards the fields below
	done          int        // number of blobs processed
	newBlobs      int        // number of blobs that had to be copied
	newBytes      int64
	damageReports []string // messages about damaged or missing files, for [Report.Healed]
	skipped       []listedBlob
	archived      []string // for [Report.Archived]
}

// fetch reads a blob from the first source with an intact copy. It returns the blob as a draft, a
// temporary entry in store that the caller must commit or discard.
func (c *copier) fetch(ctx context.Context, store *store.Store, use blobUse) (*store.Draft, error) {
	var errs []error
	// In a cluster with a bucket, nodes are expected to lack some blobs. absenceExpected stays true
	// as long as every failure so far was a "not found".
	absenceExpected := c.liveBucket != ""
	for _, from := range c.sources {
		d, err := c.fetchFrom(ctx, store, use.ref, from)
		if err == nil {
			if len(errs) > 0 && !absenceExpected {
				c.reportDamage("%s was taken from %s: %v", use, from, errors.Join(errs...))
			}
			return d, nil
		}

		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err := store.Err(); err != nil {
			return nil, err
		}
		absenceExpected = absenceExpected && artifact.IsAbsent(err)
		errs = append(errs, fmt.Errorf("%s: %w", from, err))
	}

	if absenceExpected {
		errs = append(errs, fmt.Errorf("with --cache-size, or after a restore, a zip may be only in %s: "+
			"start the node with --bucket, and back up the running node", c.liveBucket))
	}
	return nil, fmt.Errorf("%s, sha256:%s, is not available: %w", use, use.ref.Digest, errors.Join(errs...))
}

func (c *copier) fetchFrom(ctx context.Context, store *store.Store, ref artifact.Ref,
	from blobSource) (*store.Draft, error) {
	body, err := from.Blob(ctx, ref)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return newDraft(store, ref, &limitedReader{ctx: ctx, r: body, limit: c.limit}, artifact.ErrDamaged)
}

// newDraft copies r to a new draft. If the content does not match ref, it returns an error that
// wraps mismatchErr.
func newDraft(store *store.Store, ref artifact.Ref, r io.Reader, mismatchErr error) (*store.Draft, error) {
	d, err := store.Hold(ref.Size)
	if err != nil {
		return nil, err
	}

	_, err = d.ReadFrom(r)
	if got := d.Ref(); err == nil && got != ref {
		err = fmt.Errorf("it is damaged: it has %d bytes with the SHA-256 %s: %w", got.Size, got.Digest, mismatchErr)
	}
	if err != nil {
		d.Discard()
		return nil, err
	}
	return d, nil
}

func (c *copier) reportDamage(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.damageReports = append(c.damageReports, fmt.Sprintf(format, args...))
}

// Values for the isNew argument of [copier.finishBlob].
const (
	blobCopied = true
	blobReused = false // the destination already had the blob
)

// finishBlob verifies and counts a blob once it is at its destination. A freshly copied blob is
// still in the page cache, so verifying it now avoids a disk read.
func (c *copier) finishBlob(ctx context.Context, b listedBlob, isNew bool) {
	if c.checker != nil {
		c.checker.checkCopied(ctx, b)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.done++
	c.progress.Set(c.done)
	if isNew {
		c.newBlobs++
		c.newBytes += b.ref.Size
	}
}

const (
	bufferSize = 128 << 10 // bytes per read
	maxCopies  = 8         // concurrent copies, which mostly wait for fsync
)

// workers returns how many blobs are handled at a time.
func (c *copier) workers() int {
	if c.checker != nil {
		return maxCopies + runtime.GOMAXPROCS(0)
	}
	return maxCopies
}

// blobTarget is a [copier]'s destination: a local store or a bucket.
type blobTarget interface {
	// has reports whether the target contains b. If that copy is damaged, damage describes the
	// problem.
	has(ctx context.Context, b listedBlob) (found bool, damage, err error)

	// put fetches and stores b.
	put(ctx context.Context, b listedBlob) error
}

// fillStore copies the blobs that store lacks. If it returns nil, all blobs are durable.
func (c *copier) fillStore(ctx context.Context, store *store.Store, blobs *blobList) error {
	to := storeTarget{copier: c, store: store, wasEmpty: true}
	for range store.All() {
		to.wasEmpty = false
		break
	}

	if err := c.copyAll(ctx, to, blobs); err != nil {
		return err
	}
	return store.SyncPlaced()
}

// copyAll copies the blobs to the target concurrently. It stops at the first error.
func (c *copier) copyAll(ctx context.Context, to blobTarget, blobs *blobList) error {
	c.progress.Stage("blobs", blobs.sum.Files)
	g, groupCtx := errgroup.WithContext(ctx)

	// A goroutine for each blob would have to grow its stack each time.
	queue := make(chan listedBlob, c.workers())
	for range c.workers() {
		g.Go(func() error {
			for b := range queue {
				if groupCtx.Err() != nil {
					return nil
				}
				if err := c.copyOne(groupCtx, to, b); err != nil {
					return err
				}
			}
			return nil
		})
	}

	g.Go(func() error {
		defer close(queue)
		for b, err := range blobs.all() {
			if err != nil {
				return err
			}
			select {
			case queue <- b:
			case <-groupCtx.Done():
				return nil
			}
		}
		return nil
	})

	if err := g.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// copyOne copies a blob unless the target has an intact copy.
func (c *copier) copyOne(ctx context.Context, to blobTarget, b listedBlob) error {
	found, damage, err := to.has(ctx, b)
	if err != nil {
		return err
	}

	isNew := !found || damage != nil
	if isNew {
		err = to.put(ctx, b)
	}

	switch {
	case errors.Is(damage, bucket.ErrArchived) && errors.Is(err, bucket.ErrArchived):
		c.finishBlob(ctx, b, blobReused)
		return c.skipIfArchived(fmt.Sprintf("%s (%s)", blobFile(b.ref.Digest), b), err)
	case err != nil:
		return c.skipIfDamaged(b, err)
	case damage != nil:
		c.reportDamage("%s was damaged in the backup, and is replaced: %v", b, damage)
	}

	c.finishBlob(ctx, b, isNew)
	return nil
}

// storeTarget adapts a store to [blobTarget]. The caller must sync the new blobs to disk.
type storeTarget struct {
	copier   *copier
	store    *store.Store
	wasEmpty bool // before the copy, so no blob needs to be looked up
}

func (t storeTarget) has(ctx context.Context, b listedBlob) (found bool, damage, err error) {
	found = !t.wasEmpty && t.store.Has(b.ref)
	if !found || !t.copier.verify {
		return found, nil, nil
	}

	err = t.store.Verify(ctx, b.ref)
	if errors.Is(err, artifact.ErrDamaged) {
		return true, err, nil
	}
	return true, nil, err
}

func (t storeTarget) put(ctx context.Context, b listedBlob) error {
	d, err := t.copier.fetch(ctx, t.store, b.blobUse)
	if err != nil {
		return err
	}
	return d.Place()
}

// limitedReader is a rate-limited reader that fails once ctx is done.
type limitedReader struct {
	ctx   context.Context
	r     io.Reader
	limit *rate.Limiter // nil means unlimited
}

func (l *limitedReader) Read(p []byte) (int, error) {
	if l.ctx.Err() != nil {
		return 0, context.Cause(l.ctx)
	}
	n, err := l.r.Read(p[:min(len(p), bufferSize)])
	if n > 0 && l.limit != nil {
		if err := l.limit.WaitN(l.ctx, n); err != nil {
			return n, err
		}
	}
	return n, err
}
