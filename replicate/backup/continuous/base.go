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
	"modmirror/mirror/base/bounded"
	"modmirror/replicate/catalog"
)

// This file uploads bases. A base is a full snapshot of the catalog. A restore downloads one and
// replays the log segments that follow it. Writing a new base from time to time keeps restores fast
// and lets old segments be pruned. The upload runs in the background, and the new base takes effect
// when a segment first refers to it.

const (
	// A catalog snapshot (a [base]) is replaced once it is older than --bucket-keep, clamped to
	// this range, so that old segments can be pruned.
	minBaseAge = time.Hour
	maxBaseAge = 24 * time.Hour

	// baseRetry is how long to wait before retrying a failed base upload, as long as the previous
	// base is still usable.
	baseRetry = 10 * time.Minute
)

// A baseUpload uploads a catalog snapshot (a [base]) in the background. This can take minutes,
// during which segments continue to be written.
type baseUpload struct {
	replaces string // name of the base that was current when the upload began
	cancel   context.CancelFunc
	done     chan struct{} // closed when base and err are set
	base     base
	err      error
}

// currentBase returns the catalog snapshot that the newest intact segment refers to, or the zero
// base.
func (s *shipper) currentBase() base {
	if s.tip.lastIntact == nil {
		return base{}
	}
	return s.tip.lastIntact.Base
}

func (s *shipper) beginUpload(ctx context.Context) {
	u := &baseUpload{replaces: s.currentBase().Name, done: make(chan struct{})}
	ctx, u.cancel = context.WithCancel(ctx)
	after := s.tip.number
	s.w.needsNewBase.Store(false)

	go func() {
		defer close(u.done)
		u.base, u.err = s.w.writeBase(ctx, after)
	}()
	s.upload = u
}

// cancelUpload cancels the current upload of a catalog snapshot, if any, waits for it, and discards
// the result.
func (s *shipper) cancelUpload() {
	if s.upload != nil {
		s.upload.cancel()
		<-s.upload.done
		s.upload = nil
	}
}

// startBaseIfDue starts uploading a new catalog snapshot if one was requested, if the current one
// is too old, or if a restore would have to replay too much on top of it.
func (s *shipper) startBaseIfDue(ctx context.Context) {
	newest := s.tip.lastIntact
	maxAge := min(max(s.w.config.Keep, minBaseAge), maxBaseAge)
	replayTooLong := newest.Weight > max(newest.Base.Size, minBaseWeight)
	isDue := replayTooLong || s.w.needsNewBase.Load() || s.w.config.Replica.Now().Sub(newest.Base.Time) > maxAge
	mayBegin := s.upload == nil && !s.oneShot && time.Now().After(s.nextUpload)
	if isDue && mayBegin {
		s.beginUpload(ctx)
	}
}

// finishedBase returns the newly uploaded catalog snapshot (a [base]), if one is ready for the next
// segment to refer to. It discards an obsolete or failed upload, and schedules a retry after a
// failure.
func (s *shipper) finishedBase() (b base, ok bool) {
	u := s.upload
	if u == nil {
		return b, false
	}
	// Discard the upload if the backup has switched to a different base since the upload began.
	if u.replaces != s.currentBase().Name {
		s.cancelUpload()
		return b, false
	}

	select {
	case <-u.done:
	default:
		return b, false
	}

	s.w.health.report(jobBase, u.err)
	if u.err != nil {
		s.cancelUpload()
		s.w.needsNewBase.Store(true)
		s.nextUpload = time.Now().Add(baseRetry)
	}
	return u.base, u.err == nil
}

// awaitBase uploads a catalog snapshot (a [base]) from which the backup can start afresh, and waits
// for the upload. If an earlier attempt uploaded a base but failed to write the segment that refers
// to it, that base is reused.
func (s *shipper) awaitBase(ctx context.Context) (base, error) {
	if s.tip.lastIntact == nil {
		if err := s.resetProgressIfEmpty(ctx); err != nil {
			return base{}, err
		}
	}
	if b, ok := s.finishedBase(); ok && b.After == s.tip.number {
		return b, nil
	}

	s.cancelUpload()
	s.beginUpload(ctx)
	u, begin := s.upload, time.Now()
	<-u.done
	if u.err != nil {
		s.cancelUpload()
		s.minWait = min(4*time.Since(begin), baseRetry) // back off, since copying a large catalog is expensive
		return base{}, u.err
	}

	s.w.health.report(jobBase, nil)
	return u.base, nil
}

// writeBase uploads a copy of the catalog, and reads it back to verify it. The copy goes to a local
// file first, because the catalog cannot reuse free pages while it is copied, and the bucket may be
// slow.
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
	sum, compressed := sha256.New(), &bounded.Counter{To: f}
	// NewWriterLevel fails only if the compression level is invalid.
	gz, _ := gzip.NewWriterLevel(io.MultiWriter(compressed, sum), gzip.BestSpeed)
	plain := &bounded.Counter{To: gz}
	b.Index, err = w.config.Replica.Catalog.Copy(ctx, plain)
	if err := errors.Join(err, gz.Close()); err != nil {
		return b, fmt.Errorf("copy the catalog: %w", err)
	}

	b.Size, b.Time = plain.Bytes, w.config.Replica.Now()
	ref := artifact.Ref{Digest: artifact.Digest(sum.Sum(nil)), Size: compressed.Bytes}
	if err := upload(ctx, store, b.Name, ref, io.NewSectionReader(f, 0, ref.Size)); err != nil {
		// Clean up so that retries do not fill the bucket. If this fails, pruning deletes the
		// object later.
		_ = store.Delete(ctx, b.Name)
		return b, err
	}
	return b, nil
}

// parseBaseName parses the object name of a catalog snapshot, and returns the number of the segment
// after which the snapshot was taken.
func parseBaseName(name string) (after int64, ok bool) {
	digits, id, _ := strings.Cut(strings.TrimPrefix(name, basePrefix), "-")
	after, ok = parseNumber(digits)
	// The ID comes from [rand.Text], which returns at least 26 base32 characters.
	validID := len(id) >= 26 && strings.Trim(id, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
	return after, ok && validID
}

// probeBase requests a new catalog snapshot (a [base]) if the current one is missing from the
// bucket, or archived.
func (s *shipper) probeBase(ctx context.Context) {
	if s.oneShot || time.Since(s.baseProbedAt) < probeEvery {
		return
	}

	s.baseProbedAt = time.Now()
	_, err := s.w.config.Bucket.Stat(ctx, s.currentBase().Name)
	if needsRewrite(err) && s.upload == nil {
		s.w.reportLoss(ctx, "the copy of the catalog in catalog/")
		s.w.needsNewBase.Store(true)
	}
}

// noticeLoss requests a new base once for each recorded loss of objects. That is how a scrub on any
// node has the leader repair the chain.
func (s *shipper) noticeLoss(ctx context.Context) {
	if loss, open := s.w.config.unresolvedLoss(ctx); open && loss.Number != s.lastLossNumber {
		s.lastLossNumber = loss.Number
		s.w.needsNewBase.Store(true)
	}
}
