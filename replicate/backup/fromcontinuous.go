package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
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
	at time.Time // the time to restore to; zero means the latest

	span    continuous.Span
	moment  continuous.Moment
	last    *replicate.Catalog // the latest catalog; nil if it is unreadable or is the one being restored
	lastErr error              // the error from reading the latest catalog
}

func (s *continuousSource) Close() error { return nil }

func (s *continuousSource) closeLast() {
	if s.last != nil {
		_ = s.last.Close() // opened read-only, so the error can be ignored
	}
}

func (s *continuousSource) catalog(ctx context.Context, path string) (err error) {
	if s.span, err = continuous.Moments(ctx, s.store); err != nil {
		return err
	}
	if next, err := continuous.MovedTo(ctx, s.store); err != nil {
		return err
	} else if next != "" && s.at.IsZero() {
		return fmt.Errorf("this backup ended at %s, and went on in %s: restore that one; if it is lost, add --at %[1]s: %[3]w",
			formatMoment(s.span.Last), next, artifact.ErrRefused)
	}

	// The earliest restore point is printed without fractional seconds. Accept that value for --at,
	// even though it may be slightly too early.
	if s.at.Equal(s.span.First.Truncate(time.Second)) {
		s.at = s.span.First
	}
	if !s.at.IsZero() && s.at.Before(s.span.First) {
		return usageError("--at %s is too early for this backup: its first moment is %s, and its last %s",
			formatMoment(s.at), formatMoment(s.span.First), formatMoment(s.span.Last))
	}

	s.moment, err = continuous.WriteCatalog(ctx, s.store, s.at, path)
	if err != nil || s.at.IsZero() {
		return err
	}

	// Also rebuild the latest catalog, in order to report which revocations and removals this
	// restore undoes.
	path = filepath.Join(filepath.Dir(path), "last-"+catalog.Name)
	last, err := continuous.WriteCatalog(ctx, s.store, time.Time{}, path)
	if err == nil && last.Point != s.moment.Point {
		s.last, err = replicate.OpenCatalogFile(path)
	}
	if ctx.Err() != nil || errors.Is(err, artifact.ErrUnavailable) {
		return err
	}
	s.lastErr = err // not fatal: the operator may be using --at because of this damage
	return nil
}

func (s *continuousSource) matches(m Manifest) error {
	if m.Point != s.moment.Point {
		return fmt.Errorf("the catalog is at entry %d, and the replay ended at %d: %w",
			m.Point.Index, s.moment.Point.Index, artifact.ErrRefused)
	}
	return nil
}

// fill copies no blob, because the restored node reads them from the bucket.
func (s *continuousSource) fill(_ context.Context, _ *copier, _ *store.Store, _ string,
	c *checkedCatalog) (Manifest, error) {
	m := c.manifest
	m.Made = s.moment.Time.UTC()
	return m, nil
}

// ContinuousReport is the part of a [RestoreReport] about a continuous backup.
type ContinuousReport struct {
	Bucket string          `json:"bucket"`
	Moment time.Time       `json:"moment"`
	Span   continuous.Span `json:"span"`
	// Earlier is true if the backup was restored to a point before its latest state.
	Earlier bool   `json:"earlier,omitempty"`
	Unread  string `json:"unread,omitempty"` // why the latest catalog could not be read
	// Unconfirmed is the number of blobs whose upload the old cluster had not yet verified.
	Unconfirmed int `json:"unconfirmed"`
	// Trashed is the number of blobs found only in the bucket's trash. The restored node will move
	// them back.
	Trashed int `json:"trashed,omitempty"`
	// Rescued is the number of blobs that were missing from the bucket and were copied from the old
	// data directory instead.
	Rescued int `json:"rescued,omitempty"`
	// Missing lists the artifacts that should be in the bucket but are not.
	Missing []string `json:"missing,omitempty"`
	// Erased lists the artifacts that were deliberately deleted after the restore point.
	Erased []string `json:"erased,omitempty"`
	// Untiled is the number of checksum records that cannot be verified because a tile is missing.
	Untiled int `json:"untiled,omitempty"`
	// NoHead lists the checksum databases for which tiles of the latest tree head are missing.
	NoHead []string `json:"noHead,omitempty"`

	absent map[artifact.Digest]bool // digests of the blobs listed in Missing and Erased
}

// incomplete describes what is missing from the backup, or returns "" if it is complete.
func (r *ContinuousReport) incomplete() string {
	switch {
	case len(r.Missing) > 0:
		return fmt.Sprintf("it lacks %s, the first is the %s", artifact.Count(len(r.Missing), "blob"), r.Missing[0])
	case len(r.NoHead) > 0:
		return "it lacks tiles of the newest tree head of " + r.NoHead[0]
	case r.Untiled > 0:
		return "it lacks the tiles of " + artifact.Count(r.Untiled, "record")
	}
	return ""
}

// fillContinuous copies the tiles, and reports the blobs and tiles that the bucket lacks. Missing
// objects do not fail the restore, because their upload always lags behind the catalog and the
// upstream may still have them.
func (r *restore) fillContinuous(ctx context.Context, s *continuousSource, store *store.Store, c *checkedCatalog) error {
	rep := &ContinuousReport{Bucket: s.String(), Moment: s.moment.Time, Span: s.span,
		Earlier: s.last != nil || s.lastErr != nil, absent: map[artifact.Digest]bool{}}
	if s.lastErr != nil {
		rep.Unread = s.lastErr.Error()
	}
	r.report.Continuous = rep

	r.copier.progress.Stage("tiles", -1)
	for _, db := range c.manifest.Databases {
		if db.Size == 0 {
			continue
		}
		newest, err := collectAvailable(ctx, r.Dir, c.Catalog, db.Name, &bucketTiles{dir: s.bucketDir, database: db.Name})
		if err != nil {
			return fmt.Errorf("tiles of %s: %w", db.Name, err)
		}
		if !newest {
			rep.NoHead = append(rep.NoHead, db.Name)
		}
	}

	// The proofs were checked with the catalog. This finds the records that lack tiles.
	f := newChecker(r.Dir, c.Catalog, store, r.copier.progress)
	defer f.close()
	if err := f.checkRecords(ctx); err != nil {
		return err
	}
	rep.Untiled, f.report.Problems = len(f.report.Problems), nil
	r.report.Checked = f.report

	return s.findBlobs(ctx, c, rep, func(use blobUse) bool { return r.rescue(ctx, f, use) })
}

// rescue tries to copy a blob from the data directory that the restore is replacing, which may hold
// the only remaining copy. It reports whether it succeeded.
func (r *restore) rescue(ctx context.Context, f *checker, use blobUse) bool {
	if r.report.Replaced == "" {
		return false
	}
	old, err := store.OpenReadOnly(r.report.Replaced)
	if err != nil {
		return false
	}
	defer old.Close()

	ref := use.ref
	r.copier.from = []blobSource{storeBlobs{old, r.report.Replaced}}
	if r.copier.copyOne(ctx, storeTarget{&r.copier, f.store}, listedBlob{blobUse: use}) != nil {
		return false
	}
	if f.checkBlob(ctx, use) != nil {
		_ = f.store.Remove(ref.Digest) // best effort; the blob is reported as missing either way
		return false
	}
	return f.store.Durable(ref) == nil
}

// findBlobs compares the blobs that c refers to with a listing of the bucket.
func (s *continuousSource) findBlobs(ctx context.Context, c *checkedCatalog, rep *ContinuousReport,
	rescue func(blobUse) bool) error {
	progress, err := c.BucketProgress(ctx, s.String())
	if err != nil {
		return err
	}
	stored, err := s.blobSizes(ctx, blobsDir, c.blobs)
	if err != nil {
		return err
	}
	trashed, err := s.blobSizes(ctx, trashDir, c.blobs)
	if err != nil {
		return err
	}

	for change, err := range c.Changes(ctx, 0) {
		if err != nil {
			return err
		}
		for _, use := range blobsOf(change.Manifest) {
			b, err := c.blobs.of(use)
			if err != nil {
				return err
			}

			if !progress.Confirmed(change.Seq) {
				rep.Unconfirmed++
			}
			switch ref := use.ref; {
			case stored[b.index] == ref.Size:
			case trashed[b.index] == ref.Size:
				rep.Trashed++
			case s.wasErased(ctx, use):
				rep.Erased = append(rep.Erased, use.String())
				rep.absent[ref.Digest] = true
			case rescue(use):
				rep.Rescued++
			default:
				rep.Missing = append(rep.Missing, use.String())
				rep.absent[ref.Digest] = true
			}
		}
	}
	return nil
}

// wasErased reports whether the cluster removed or dropped an artifact after the chosen moment.
func (s *continuousSource) wasErased(ctx context.Context, use blobUse) bool {
	if s.last == nil {
		return false
	}
	m, err := s.last.Manifest(ctx, use.module)
	return err == nil && m.Ref(use.kind).IsZero()
}

func formatMoment(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// printMoment prints the point in time that was restored, and which changes may be lost.
func (r *ContinuousReport) printMoment(w io.Writer, p catalog.Point) {
	fmt.Fprintf(w, "continuous backup of cluster %s at entry %d, as of %s", p.Cluster, p.Index, formatMoment(r.Moment))
	if r.Earlier {
		fmt.Fprintf(w, "; the changes up to %s are left out\n", formatMoment(r.Span.Last))
	} else {
		fmt.Fprintln(w, ", its last moment, with revocations, removals and policy")
		fmt.Fprintln(w,
			"if the cluster ran on without its bucket, make its later revocations, removals and policy changes again")
	}
}

// printGaps prints how many blobs the bucket holds, and which objects are missing.
func (r *ContinuousReport) printGaps(w io.Writer, blobs Sum) {
	fmt.Fprintf(w, "the catalog names %s, of which the bucket lists %d; %d not confirmed by the old cluster\n",
		artifact.Count(blobs.Files, "blob"), blobs.Files-r.Rescued-len(r.absent), r.Unconfirmed)
	if r.Trashed > 0 {
		fmt.Fprintf(w, "in the bucket's trash: %s, which the node moves back\n", artifact.Count(r.Trashed, "blob"))
	}
	if r.Rescued > 0 {
		fmt.Fprintf(w, "copied from the old data: %s that the bucket lacks\n", artifact.Count(r.Rescued, "blob"))
	}

	printSome(w, "! not in the bucket, so it must come from its upstream again", r.Missing)
	printSome(w, "! erased after this moment, so it must come from its upstream again", r.Erased)
	if r.Untiled > 0 || len(r.NoHead) > 0 {
		fmt.Fprintf(w, "! the bucket lacks tiles: the node fetches them, and until then the lookups of %s can fail\n",
			artifact.Count(r.Untiled, "record"))
	}
	if r.Unread != "" {
		fmt.Fprintf(w, "! repeat the removals and policy changes made after this moment, which cannot be listed: %s\n",
			r.Unread)
	}
}

func printSome(w io.Writer, what string, all []string) {
	const maxPrinted = 20
	for _, one := range all[:min(len(all), maxPrinted)] {
		fmt.Fprintf(w, "%s: %s\n", what, one)
	}
	if more := len(all) - maxPrinted; more > 0 {
		fmt.Fprintf(w, "%s: %d more; restore --json lists all\n", what, more)
	}
}
