package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
	"modmirror/replicate"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// continuousSource reads the continuous backup (serve --bucket) as of one point in time. A restore
// copies only the catalog and the tiles. The blobs stay in the bucket, where the restored node
// reads them.
type continuousSource struct {
	bucketDir
	at        time.Time         // the time to restore to; zero means the latest
	openOther continuous.Opener // may be nil

	span          continuous.Span
	moment        continuous.Moment
	latestCatalog *replicate.Catalog // the latest catalog; nil if it is unreadable or is the one being restored
	latestErr     error              // the error from reading the latest catalog
}

func (s *continuousSource) Close() error { return nil }

func (s *continuousSource) closeLatestCatalog() {
	if s.latestCatalog != nil {
		_ = s.latestCatalog.Close() // opened read-only, so the error can be ignored
		s.latestCatalog = nil
	}
}

func (s *continuousSource) catalog(ctx context.Context, path string) (err error) {
	if s.span, err = continuous.Moments(ctx, s.store); err != nil {
		return err
	}
	if err := s.checkNotMoved(ctx); err != nil {
		return err
	}

	// The earliest restore point is printed without fractional seconds. Accept that value for --at,
	// even though it may be slightly too early.
	if s.at.Equal(s.span.First.Truncate(time.Second)) {
		s.at = s.span.First
	}
	if !s.at.IsZero() && s.at.Before(s.span.First) {
		return usageError("--at %s is too early for this backup: its first restore point is %s, and its last %s",
			formatMoment(s.at), formatMoment(s.span.First), formatMoment(s.span.Last))
	}

	s.moment, err = continuous.WriteCatalog(ctx, s.store, s.at, path)
	if err != nil || s.at.IsZero() {
		return err
	}

	// Also rebuild the latest catalog, in order to report which revocations and removals this
	// restore undoes.
	err = s.readLatestCatalog(ctx, filepath.Dir(path))
	if ctx.Err() != nil || errors.Is(err, artifact.ErrUnavailable) {
		return err
	}
	s.latestErr = err // not fatal: the operator may be using --at because of this damage
	return nil
}

// readLatestCatalog rebuilds the latest catalog in the work directory, and replaces an earlier copy.
func (s *continuousSource) readLatestCatalog(ctx context.Context, work string) error {
	s.closeLatestCatalog()
	path := filepath.Join(work, "last-"+catalog.Name)
	if err := os.RemoveAll(path); err != nil {
		return err
	}

	last, err := continuous.WriteCatalog(ctx, s.store, time.Time{}, path)
	if err == nil && last.Point != s.moment.Point {
		s.span.Last = last.Time
		s.latestCatalog, err = replicate.OpenCatalogFile(path)
	}
	return err
}

// checkNotMoved fails if the backup went on elsewhere, unless the operator has chosen a moment.
func (s *continuousSource) checkNotMoved(ctx context.Context) error {
	if !s.at.IsZero() {
		return nil
	}

	_, newest, err := continuous.Newest(ctx, s.store, s.openOther)
	if newest == s.store.String() {
		return err
	}
	return fmt.Errorf("this backup ended at %s, and continued in %s: restore that one; if it is lost, add --at %[1]s: %[3]w",
		formatMoment(s.span.Last), newest, artifact.ErrVerification)
}

func (s *continuousSource) matches(m Manifest) error {
	if m.Point != s.moment.Point {
		return fmt.Errorf("the catalog is at entry %d, and the replay ended at %d: %w",
			m.Point.Index, s.moment.Point.Index, artifact.ErrVerification)
	}
	return nil
}

// fill copies no blobs, because the restored node reads them from the bucket.
func (s *continuousSource) fill(_ context.Context, _ *copier, _ *store.Store, _ string,
	c *checkedCatalog) (Manifest, error) {
	m := c.manifest
	m.Made = s.moment.Time.UTC()
	return m, nil
}

// fillContinuous copies the tiles, and reports the blobs and tiles that the bucket lacks. Missing
// objects do not fail the restore, because their upload always lags behind the catalog and the
// upstream may still have them.
func (r *restore) fillContinuous(ctx context.Context, s *continuousSource, store *store.Store, c *checkedCatalog) error {
	rep := &ContinuousReport{
		Bucket:  s.String(),
		Moment:  s.moment.Time,
		Span:    s.span,
		Earlier: s.latestCatalog != nil || s.latestErr != nil,
		absent:  map[artifact.Digest]bool{},
	}
	if s.latestErr != nil {
		rep.Unread = s.latestErr.Error()
	}
	r.report.Continuous = rep

	r.copier.progress.Stage("tiles", unknownTotal)
	for _, db := range c.manifest.Databases {
		if db.Size == 0 {
			continue
		}
		tiles := &bucketTiles{dir: s.bucketDir, database: db.Name}
		newest, err := collectAvailable(ctx, r.Dir, c.Catalog, db.Name, tiles)
		if err != nil {
			return fmt.Errorf("tiles of %s: %w", db.Name, err)
		}
		if !newest {
			rep.NoHead = append(rep.NoHead, db.Name)
		}
	}

	// The records' proofs were already verified when the catalog was opened. So if a record fails
	// this check, the cause is a missing tile.
	f := newChecker(r.Dir, c.Catalog, store, r.copier.progress)
	defer f.close()
	if err := f.checkRecords(ctx); err != nil {
		return err
	}
	rep.Untiled, f.report.Problems = len(f.report.Problems), nil
	r.report.Checked = f.report

	err := s.findBlobs(ctx, c, rep, func(use blobUse) bool { return r.copyFromReplaced(ctx, f, use) })
	r.report.withoutBlob = rep.withoutBlob
	return err
}

// copyFromReplaced tries to copy a blob from the data that this restore or an earlier one has moved
// aside, which may hold the only remaining copy. It reports whether it succeeded.
func (r *restore) copyFromReplaced(ctx context.Context, f *checker, use blobUse) bool {
	return slices.ContainsFunc(subdirsWith(r.Dir, asidePrefix), func(dir string) bool { return r.copyFrom(ctx, dir, f, use) })
}

func (r *restore) copyFrom(ctx context.Context, dir string, f *checker, use blobUse) bool {
	old, err := store.OpenReadOnly(dir)
	if err != nil {
		return false
	}
	defer old.Close()

	ref := use.ref
	r.copier.sources = []blobSource{storeBlobs{Store: old, dir: dir}}
	if r.copier.copyOne(ctx, storeTarget{copier: &r.copier, store: f.store}, listedBlob{blobUse: use}) != nil {
		return false
	}
	if f.checkBlob(ctx, use) != nil {
		_ = f.store.Remove(ref.Digest) // best effort; the blob is reported as missing either way
		return false
	}
	return f.store.Durable(ref) == nil
}

// findBlobs compares the blobs that c refers to with a listing of the bucket, and records the
// results in rep. If a blob is missing, and was neither moved to the trash nor deliberately erased,
// findBlobs calls rescue, which reports whether it could copy the blob from elsewhere.
func (s *continuousSource) findBlobs(ctx context.Context, c *checkedCatalog, rep *ContinuousReport,
	rescue func(blobUse) bool) error {
	progress, err := c.BucketProgress(ctx, s.String())
	if err != nil {
		return err
	}
	storedSizes, err := s.blobSizes(ctx, blobsDir, c.blobs)
	if err != nil {
		return err
	}
	trashSizes, err := s.blobSizes(ctx, trashDir, c.blobs)
	if err != nil {
		return err
	}

	for change, err := range c.Changes(ctx, 0) {
		if err != nil {
			return err
		}
		for _, use := range blobsOf(change.Manifest) {
			b, err := c.blobs.lookup(use)
			if err != nil {
				return err
			}

			if !progress.Confirmed(change.Seq) {
				rep.Unconfirmed++
			}
			ref := use.ref
			if storedSizes[b.index] == ref.Size {
				continue
			}

			switch {
			case trashSizes[b.index] == ref.Size:
				rep.Trashed++
				rep.erasedSeqs = append(rep.erasedSeqs, change.Seq)
			case trashSizes[b.index] == archivedObject:
				rep.Archived = append(rep.Archived, use.String())
				rep.erasedSeqs = append(rep.erasedSeqs, change.Seq)
			case storedSizes[b.index] == archivedObject:
				rep.Archived = append(rep.Archived, use.String())
			case s.wasErased(ctx, use):
				rep.Erased = append(rep.Erased, use.String())
				rep.erasedSeqs = append(rep.erasedSeqs, change.Seq)
				rep.addAbsent(use)
			case rescue(use):
				rep.Rescued++
			default:
				rep.Missing = append(rep.Missing, use.String())
				rep.addAbsent(use)
			}
		}
	}
	return nil
}

// wasErased reports whether the cluster deliberately deleted an artifact after the point in time
// that is being restored.
func (s *continuousSource) wasErased(ctx context.Context, use blobUse) bool {
	if s.latestCatalog == nil {
		return false
	}
	m, err := s.latestCatalog.Manifest(ctx, use.module)
	return err == nil && m.Ref(use.kind).IsZero()
}
