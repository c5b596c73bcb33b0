package continuous

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// Small uploads are dominated by latency, so many run in parallel. A few large ones saturate the
// network, and running more would only delay the upload of log segments.
const (
	parallelRequests = 4
	parallelUploads  = 48
	// uploadingBytes limits the total size of concurrent uploads. No blob counts for more than a
	// quarter of the limit, so four large blobs can still be uploaded in parallel.
	uploadingBytes = 8 << 20
)

const (
	blobsEvery     = 2 * time.Second
	blobBatch      = 1024             // maximum number of new changes per batch
	batchTime      = 10 * time.Second // a batch starts no more uploads after this long
	firstBlobRetry = 5 * time.Second
	lastBlobRetry  = 10 * time.Minute
)

// errNoLocalCopy means that a blob cannot be uploaded because this node's copy is missing or
// damaged. The node will download a new copy in the background if one is available.
var errNoLocalCopy = errors.New("the leader has no intact copy")

// A blobUploader uploads blobs in the order of the catalog's changes, and commits its progress as a
// [catalog.BucketProgress]. A change whose upload fails is added to that record's Missing list and
// retried later. It is not safe for concurrent use.
type blobUploader struct {
	w *Writer
	// retries records when to retry each failed upload, keyed by the seq of its catalog change.
	retries map[int64]retry
	// ahead is the seq of the next change to upload. It is used only while the catalog's list of
	// failed uploads is full, because the stored progress cannot advance then.
	ahead   int64
	failing bool // the bucket failed during the last batch, so concurrency is reduced
}

type retry struct {
	since time.Time // time of the first failure
	at    time.Time // time of the next attempt
	why   error
}

func newBlobUploader(w *Writer) *blobUploader { return &blobUploader{w: w} }

func (u *blobUploader) round(ctx context.Context) (time.Duration, error) {
	replica, address := u.w.config.Replica, u.w.config.Bucket.String()
	p, err := replica.Bucket.Progress(ctx, address)
	if err != nil {
		return 0, err
	}
	if p.Address == "" {
		if err := u.w.noteMove(ctx); err != nil {
			return 0, err
		}
	}

	c := catalog.BucketCommand{Address: address, Begin: p.Address == "", From: p.Seq, To: p.Seq}
	seqs := u.due(p.Missing)
	retried := len(seqs)

	// When p.Missing is full, no more failures can be recorded, so p.Seq cannot advance. New blobs
	// still need a backup, so keep uploading and track the position in u.ahead.
	from, full := p.Seq, len(p.Missing) == catalog.MaxBucketMissing
	if full {
		from = max(from, u.ahead)
	}
	end, _ := replica.Catalog.Root()
	for seq := from; seq < min(end, from+blobBatch); seq++ {
		seqs = append(seqs, seq)
	}

	results, fault := u.uploadAll(ctx, seqs, retried)
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	for i, err := range results {
		switch seq := seqs[i]; {
		case i < retried && err == nil:
			c.Found = append(c.Found, seq)
		case i < retried:
			u.postpone(seq, err)
		case full:
			u.ahead = seq + 1
		default:
			c.To = seq + 1
			if err != nil {
				c.Missing = append(c.Missing, seq)
				u.postpone(seq, err)
			}
		}
	}

	if c.Begin || c.To > c.From || len(c.Found) > 0 {
		if err := replica.Bucket.Commit(ctx, c); err != nil && !errors.Is(err, artifact.ErrStale) {
			return 0, err
		}
	}

	if len(results) < len(seqs) || from+blobBatch < end {
		return 0, fault
	}
	return blobsEvery, fault
}

// due returns the failed changes that should be retried now. It also records the oldest failure for
// the status.
func (u *blobUploader) due(missing []int64) (seqs []int64) {
	now, retries := time.Now(), make(map[int64]retry, len(missing))
	var oldest retry
	for _, seq := range missing {
		r, known := u.retries[seq]
		if !known {
			r = retry{since: now, at: now}
		}
		retries[seq] = r

		if !r.at.After(now) && len(seqs) < blobBatch {
			seqs = append(seqs, seq)
		}
		if r.why != nil && (oldest.why == nil || r.since.Before(oldest.since)) {
			oldest = r
		}
	}

	u.retries = retries
	u.w.health.stuck(oldest)
	return seqs
}

// postpone schedules a retry for a failed change. The delay doubles with each failure.
func (u *blobUploader) postpone(seq int64, why error) {
	r, known := u.retries[seq]
	if !known {
		r.since = time.Now()
	}

	r.at = time.Now().Add(min(max(time.Since(r.since), firstBlobRetry), lastBlobRetry))
	r.why = why
	u.retries[seq] = r
}

// uploadAll uploads the blobs of the given catalog changes and returns one result per upload that
// it started. It stops early after batchTime or if the bucket returns an error.
//
// The changes in seqs[:retried] are retries. Their errors may be specific to one object, so they
// stop the other uploads only if the bucket is unreachable.
func (u *blobUploader) uploadAll(ctx context.Context, seqs []int64, retried int) (results []error, fault error) {
	var g errgroup.Group
	var failed atomic.Bool
	link := semaphore.NewWeighted(uploadingBytes)

	results = make([]error, len(seqs))
	begin, n := time.Now(), 0
	for ; n < len(seqs) && !failed.Load() && time.Since(begin) < batchTime; n++ {
		seq, result, isRetry := seqs[n], &results[n], n < retried
		weight := u.weightOf(ctx, seq)
		if link.Acquire(ctx, weight) != nil {
			break
		}

		g.Go(func() error {
			defer link.Release(weight)

			*result = u.uploadChange(ctx, seq)
			if *result == nil || errors.Is(*result, errNoLocalCopy) {
				return nil
			}
			if !isRetry || !Answers(ctx, u.w.config.Bucket) {
				failed.Store(true)
			}
			return *result
		})
	}

	fault = g.Wait()
	u.failing = failed.Load()
	return results[:n], fault
}

// weightOf returns how much of the uploadingBytes budget a change's upload uses.
func (u *blobUploader) weightOf(ctx context.Context, seq int64) int64 {
	const least, most = uploadingBytes / parallelUploads, uploadingBytes / parallelRequests
	if u.failing {
		return most
	}

	// The error is ignored because uploadChange repeats this lookup and reports it.
	change, _, _ := u.w.config.Replica.Catalog.Change(ctx, seq)
	return min(max(change.Manifest.Zip.Size, least), most)
}

// uploadChange ensures that the blobs of a catalog change are in the bucket. It does nothing if the
// same version has changed again since, because the zip may have been deleted on purpose.
func (u *blobUploader) uploadChange(ctx context.Context, seq int64) error {
	change, current, err := u.w.config.Replica.Catalog.Change(ctx, seq)
	if errors.Is(err, artifact.ErrDamaged) { // do not pass err on: it may reveal a private module path
		return fmt.Errorf("%w of change %d", errNoLocalCopy, seq)
	}
	if err != nil || !current {
		return err
	}

	for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		if ref := change.Manifest.Ref(kind); ref.IsZero() || !kind.IsBlob(ref.Size) {
			continue
		}
		if err := u.uploadBlob(ctx, change.Manifest, kind); err != nil {
			return err
		}
	}
	return nil
}

func (u *blobUploader) uploadBlob(ctx context.Context, m artifact.Manifest, kind artifact.Kind) error {
	c, ref := u.w.config, m.Ref(kind)
	// The blob may already have been uploaded by an earlier leader or cluster, or for another
	// change. Upload it only if the object is missing, damaged or unreadable.
	if err := Verify(ctx, c.Bucket, ref); err == nil || !isLost(err) && !Answers(ctx, c.Bucket) {
		return err
	}

	f, err := c.Blobs.OpenContext(ctx, ref)
	if errors.Is(err, artifact.ErrDamaged) {
		c.Damaged(ctx, m, kind, err)
	}
	if err != nil {
		return fmt.Errorf("%w of blob %s", errNoLocalCopy, ref.Digest)
	}
	defer f.Close()

	err = Upload(ctx, c.Bucket, ref, f)
	if errors.Is(err, artifact.ErrDamaged) {
		// The corruption may have come from our own disk, so have the store verify its copy again.
		c.Blobs.Doubt(ref.Digest)
	}
	return err
}
