package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
	"modmirror/mirror/store/bucket"
)

// Blobs and tiles reach the bucket later than the catalog, so a drill (a trial restore) checks
// several times before it reports a continuous backup as incomplete.
const (
	drillAttempts = 4
	drillPause    = 15 * time.Second
)

// maxSilence is how long a continuous backup may stay unchanged before a drill (a trial restore)
// reports it as stopped. Even an idle cluster writes a copy of its catalog daily.
const maxSilence = 48 * time.Hour

// awaitComplete waits briefly for the bucket to contain every object that c needs. It fails if
// objects are still missing, or if the backup is no longer being updated.
func (r *restore) awaitComplete(ctx context.Context, s *continuousSource, store *store.Store, work string,
	c *checkedCatalog) error {
	if s.at.IsZero() && time.Since(s.span.Last) > maxSilence {
		return fmt.Errorf("the backup has stopped: its last restore point is %s; see modmirror status on the leader, "+
			"or check that point with --at: %w", formatMoment(s.span.Last), artifact.ErrVerification)
	}

	for attempt := 1; ; attempt++ {
		why := r.report.Continuous.incomplete()
		if why == "" {
			return nil
		}
		if attempt == drillAttempts {
			return fmt.Errorf("the backup is incomplete: %s; see modmirror status on the leader: %w",
				why, artifact.ErrVerification)
		}

		if !task.Sleep(ctx, drillPause) {
			return context.Cause(ctx)
		}

		// A zip that was removed after the restore point never arrives, and only a later catalog shows
		// that. The catalog may be large, so it is read only for the last attempt.
		if attempt+1 == drillAttempts && len(r.report.Continuous.Missing) > 0 && s.latestErr == nil {
			if err := s.readLatestCatalog(ctx, work); err != nil {
				return err
			}
		}
		if err := r.fillContinuous(ctx, s, store, c); err != nil {
			return err
		}
	}
}

// fetchSample copies the sampled versions' blobs into the restored directory, and checks their
// go.sum hashes. The mirror that this trial restore starts then needs no access to the bucket, and
// so cannot modify the backup or take it over from the real cluster.
func (d *drill) fetchSample(ctx context.Context, s *continuousSource, sample []artifact.Manifest) (err error) {
	dir := d.restore.Dir
	c, err := OpenCatalog(dir)
	if err != nil {
		return err
	}
	defer c.Close() // opened read-only, so the error can be ignored
	blobs, err := store.Open(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, blobs.Close()) }()

	copier := &d.restore.copier
	copier.sources = []blobSource{s}
	target := storeTarget{copier: copier, store: blobs}
	for _, m := range sample {
		for _, use := range blobsOf(m) {
			if err := copier.copyOne(ctx, target, listedBlob{blobUse: use}); err != nil {
				return err
			}
		}
	}

	f := newChecker(dir, c, blobs, d.restore.copier.progress)
	defer f.close()
	f.checkBlobs(ctx, sample)
	if len(f.report.Problems) > 0 {
		return fmt.Errorf("%s: %w", f.report.Problems[0], artifact.ErrVerification)
	}

	checked := &d.report.Restore.Checked
	checked.Blobs, checked.Bytes = f.report.Blobs, f.report.Bytes
	return nil
}

// Blob implements [blobSource]. Like a restored node, it falls back to the bucket's trash directory
// if the blob is missing.
func (s *continuousSource) Blob(ctx context.Context, ref artifact.Ref) (io.ReadCloser, error) {
	body, err := s.bucketDir.Blob(ctx, ref)
	if errors.Is(err, fs.ErrNotExist) {
		return s.open(ctx, bucket.TrashName(blobFile(ref.Digest)))
	}
	return body, err
}
