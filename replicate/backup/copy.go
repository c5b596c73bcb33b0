package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/progress"
	"modmirror/mirror/store"
)

// copier copies blobs into a store, for a backup or a restore.
type copier struct {
	from     []blobSource  // in order of preference
	verify   bool          // read the blobs that are already stored, and replace damaged ones
	limit    *rate.Limiter // bytes per second; nil: no limit
	progress *progress.Bar

	// liveBucket is the cluster's --bucket, or "". With a bucket, a node may lack a blob on purpose.
	liveBucket string

	mu       sync.Mutex // guards the fields below
	done     int        // blobs that are in the store now
	newBlobs int        // blobs in done that had to be copied
	newBytes int64
	healed   []string // see [Report]
}

// fetch reads ref from the first source with an intact copy. The caller commits or discards the
// draft.
func (c *copier) fetch(ctx context.Context, store *store.Store, ref artifact.Ref, use blobUse) (*store.Draft, error) {
	var errs []error
	expected := c.liveBucket != "" // the errors so far are no damage
	for _, from := range c.from {
		d, err := c.fetchFrom(ctx, store, ref, from)
		if err == nil {
			if len(errs) > 0 && !expected {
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
		expected = expected && artifact.IsAbsent(err)
		errs = append(errs, fmt.Errorf("%s: %w", from, err))
	}
	if expected {
		errs = append(errs, fmt.Errorf("with --cache-size, or after a restore, a zip may be only in %s: "+
			"start the node with --bucket, and back up the running node", c.liveBucket))
	}
	return nil, fmt.Errorf("%s, sha256:%s, is not available: %w", use, ref.Digest, errors.Join(errs...))
}

func (c *copier) fetchFrom(ctx context.Context, store *store.Store, ref artifact.Ref, from blobSource) (*store.Draft, error) {
	body, err := from.Blob(ctx, ref)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return newDraft(store, ref, &limitedReader{ctx, body, c.limit}, artifact.ErrDamaged)
}

// newDraft copies r to a new draft. If the bytes do not match ref, the error wraps damaged.
func newDraft(store *store.Store, ref artifact.Ref, r io.Reader, damaged error) (*store.Draft, error) {
	d, err := store.Hold(ref.Size)
	if err != nil {
		return nil, err
	}
	_, err = d.ReadFrom(r)
	if got := d.Ref(); err == nil && got != ref {
		err = fmt.Errorf("it is damaged: it has %d bytes with the SHA-256 %s: %w", got.Size, got.Digest, damaged)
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
	c.healed = append(c.healed, fmt.Sprintf(format, args...))
}

// countBlob counts a blob that is in the store now.
func (c *copier) countBlob(ref artifact.Ref, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.done++
	c.progress.Set(c.done)
	if isNew {
		c.newBlobs++
		c.newBytes += ref.Size
	}
}

const (
	bufferSize = 128 << 10 // bytes per read
	maxCopies  = 8         // concurrent copies, which mostly wait for fsync
)

// copyAll copies the blobs that store lacks. If it returns nil, all blobs are durable.
func (c *copier) copyAll(ctx context.Context, store *store.Store, blobs blobList) error {
	err := c.forEach(ctx, blobs, func(ctx context.Context, ref artifact.Ref) error {
		return c.copyOne(ctx, store, ref, blobs.of[ref.Digest])
	})
	if err != nil {
		return err
	}

	return store.SyncPlaced(blobs.refs)
}

// forEach calls do for several blobs at a time, until the first error.
func (c *copier) forEach(ctx context.Context, blobs blobList, do func(context.Context, artifact.Ref) error) error {
	c.progress.Stage("blobs", len(blobs.refs))
	g, working := errgroup.WithContext(ctx)
	g.SetLimit(maxCopies)
	for _, ref := range blobs.refs {
		if working.Err() != nil {
			break
		}
		g.Go(func() error { return do(working, ref) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// copyOne copies a blob unless store has it. The caller must make it durable.
func (c *copier) copyOne(ctx context.Context, store *store.Store, ref artifact.Ref, use blobUse) error {
	have := store.Has(ref)
	if have && c.verify {
		err := store.Verify(ctx, ref)
		if err != nil && !errors.Is(err, artifact.ErrDamaged) {
			return err
		}
		if have = err == nil; !have {
			c.reportDamage("%s was damaged in the backup, and is replaced: %v", use, err)
		}
	}
	if !have {
		d, err := c.fetch(ctx, store, ref, use)
		if err != nil {
			return err
		}
		if err := d.Place(); err != nil {
			return err
		}
	}
	c.countBlob(ref, !have)
	return nil
}

// limitedReader reads no faster than its limiter allows, and fails when ctx ends.
type limitedReader struct {
	ctx   context.Context
	r     io.Reader
	limit *rate.Limiter // nil: no limit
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
