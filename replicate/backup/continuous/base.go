package continuous

import (
	"compress/gzip"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// This file uploads bases. A base is a full snapshot of the catalog. A restore downloads one and
// replays the log segments that follow it. Writing a new base from time to time keeps restores fast
// and lets old segments be pruned. The upload runs in the background, and the new base takes effect
// when a segment first refers to it.

const (
	// A catalog snapshot is replaced once it is older than --bucket-keep, clamped to this range, so
	// that old segments can be pruned.
	minBaseAge = time.Hour
	maxBaseAge = 24 * time.Hour

	// baseRetry is how long to wait before retrying a failed snapshot upload, as long as the
	// previous snapshot is still usable.
	baseRetry = 10 * time.Minute
)

// A baseUpload uploads a catalog snapshot in the background. This can take minutes, during which
// segments continue to be written.
type baseUpload struct {
	replaces string // name of the base that was current when the upload began
	cancel   context.CancelFunc
	done     chan struct{} // closed when base and err are set
	base     base
	err      error
}

func (s *shipper) chainBase() base {
	if s.tip.intact == nil {
		return base{}
	}
	return s.tip.intact.Base
}

func (s *shipper) beginUpload(ctx context.Context) {
	u := &baseUpload{replaces: s.chainBase().Name, done: make(chan struct{})}
	ctx, u.cancel = context.WithCancel(ctx)
	after := s.tip.number
	s.w.rebase.Store(false)

	go func() {
		defer close(u.done)
		u.base, u.err = s.w.writeBase(ctx, after)
	}()
	s.upload = u
}

// dropUpload cancels the current base upload, if any, waits for it, and discards the result.
func (s *shipper) dropUpload() {
	if s.upload != nil {
		s.upload.cancel()
		<-s.upload.done
		s.upload = nil
	}
}

// planBase starts uploading a new catalog snapshot if one is due.
func (s *shipper) planBase(ctx context.Context) {
	t := s.tip.intact
	maxAge := min(max(s.w.config.Keep, minBaseAge), maxBaseAge)
	isDue := t.Weight > max(t.Base.Size, minBaseWeight) || s.w.rebase.Load() || time.Since(t.Base.Time) > maxAge
	mayBegin := s.upload == nil && !s.stopping && time.Now().After(s.nextUpload)
	if isDue && mayBegin {
		s.beginUpload(ctx)
	}
}

// finishedBase returns the newly uploaded base, if one is ready for the next segment to refer to.
func (s *shipper) finishedBase() (b base, ok bool) {
	u := s.upload
	if u == nil {
		return b, false
	}
	// Discard the upload if the backup has switched to a different snapshot since it started.
	if u.replaces != s.chainBase().Name {
		s.dropUpload()
		return b, false
	}

	select {
	case <-u.done:
	default:
		return b, false
	}

	s.w.health.report(jobBase, u.err)
	if u.err != nil {
		s.dropUpload()
		s.w.rebase.Store(true)
		s.nextUpload = time.Now().Add(baseRetry)
	}
	return u.base, u.err == nil
}

// awaitBase uploads a catalog snapshot from which the backup can start afresh, and waits for it. If
// an earlier attempt uploaded one but failed to write its segment, that snapshot is reused.
func (s *shipper) awaitBase(ctx context.Context) (base, error) {
	if s.tip.intact == nil {
		if err := s.forgetProgress(ctx); err != nil {
			return base{}, err
		}
	}
	if b, ok := s.finishedBase(); ok && b.After == s.tip.number {
		return b, nil
	}

	s.dropUpload()
	s.beginUpload(ctx)
	u, begin := s.upload, time.Now()
	<-u.done
	if u.err != nil {
		s.dropUpload()
		s.minWait = min(4*time.Since(begin), baseRetry) // back off, since copying a large catalog is expensive
		return base{}, u.err
	}

	s.w.health.report(jobBase, nil)
	return u.base, nil
}

// writeBase uploads a copy of the catalog, and reads it back. The copy goes to a local file first,
// because the catalog cannot reuse free pages while it is copied, and the bucket may be slow.
func (w *Writer) writeBase(ctx context.Context, after int64) (b base, err error) {
	dir, store := w.config.Blobs.Dir(), w.config.Bucket
	info, err := os.Stat(catalog.Path(dir))
	if err == nil {
		err = w.config.Space.Err(info.Size() / 2) // compression saves about half
	}
	if err != nil {
		return b, fmt.Errorf("copy the catalog: %w", err)
	}

	f, err := os.CreateTemp(filepath.Join(dir, "tmp"), "base-")
	if err != nil {
		return b, err
	}
	defer os.Remove(f.Name())
	defer f.Close()

	b = base{Name: fmt.Sprintf("%s%0*d-%s", basePrefix, numberWidth, after, rand.Text()), After: after}
	sum, packed := sha256.New(), &countingWriter{to: f}
	// NewWriterLevel fails only if the compression level is invalid.
	zip, _ := gzip.NewWriterLevel(io.MultiWriter(packed, sum), gzip.BestSpeed)
	plain := &countingWriter{to: zip}
	b.Index, err = w.config.Replica.Catalog.Copy(ctx, plain)
	if err := errors.Join(err, zip.Close()); err != nil {
		return b, fmt.Errorf("copy the catalog: %w", err)
	}

	b.Size, b.Time = plain.n, time.Now().UTC()
	ref := artifact.Ref{Digest: artifact.Digest(sum.Sum(nil)), Size: packed.n}
	if err := upload(ctx, store, b.Name, ref, io.NewSectionReader(f, 0, ref.Size)); err != nil {
		// Clean up so that retries do not fill the bucket. If this fails, pruning deletes the
		// object later.
		_ = store.Delete(ctx, b.Name)
		return b, err
	}
	return b, nil
}

// parseBaseName extracts the segment number (base.After) from a base's object name.
func parseBaseName(name string) (after int64, ok bool) {
	digits, id, _ := strings.Cut(strings.TrimPrefix(name, basePrefix), "-")
	after, ok = parseNumber(digits)
	return after, ok && len(id) >= 26 && strings.Trim(id, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}

type countingWriter struct {
	to io.Writer
	n  int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.to.Write(p)
	c.n += int64(n)
	return n, err
}
