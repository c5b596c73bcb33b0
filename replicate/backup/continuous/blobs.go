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
	"modmirror/mirror/store/bucket"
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
	maxBlobRetry   = 10 * time.Minute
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
	// overflowSeq is the seq of the next change to upload. It is used only while the catalog's list
	// of failed uploads is full, because the stored progress cannot advance then.
	overflowSeq int64
	failing     bool // the bucket failed during the last batch, so concurrency is reduced
}

type retry struct {
	since time.Time // time of the first failure
	at    time.Time // time of the next attempt
	err   error
}

// round uploads one batch of blobs, commits the progress, and returns the delay until the next
// round. A batch consists of the failed changes that are due for a retry, followed by new changes.
func (u *blobUploader) round(ctx context.Context) (time.Duration, error) {
	replica := u.w.config.Replica
	address := u.w.config.Bucket.String()
	progress, err := replica.Bucket.Progress(ctx, address)
	if err != nil {
		return 0, err
	}
	if progress.Address == "" {
		if err := u.w.recordMove(ctx); err != nil {
			return 0, err
		}
	}

	cmd := catalog.BucketCommand{Address: address, Begin: progress.Address == "", From: progress.Seq, To: progress.Seq}
	seqs := u.dueRetries(progress.Missing)
	numRetries := len(seqs)

	// When progress.Missing is full, no more failures can be recorded, so progress.Seq cannot
	// advance. New blobs still need a backup, so keep uploading and track the position in memory.
	from := progress.Seq
	missingIsFull := len(progress.Missing) == catalog.MaxBucketMissing
	if missingIsFull {
		from = max(from, u.overflowSeq)
	}
	end, _ := replica.Catalog.Root()
	for seq := from; seq < min(end, from+blobBatch); seq++ {
		seqs = append(seqs, seq)
	}

	results, bucketErr := u.uploadAll(ctx, seqs, numRetries)
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	for i, err := range results {
		seq := seqs[i]
		switch {
		case i < numRetries && err == nil:
			cmd.Found = append(cmd.Found, seq)
		case i < numRetries:
			u.postpone(seq, err)
		case missingIsFull:
			u.overflowSeq = seq + 1
		default:
			cmd.To = seq + 1
			if err != nil {
				cmd.Missing = append(cmd.Missing, seq)
				u.postpone(seq, err)
			}
		}
	}

	if cmd.Begin || cmd.To > cmd.From || len(cmd.Found) > 0 {
		if err := replica.Bucket.Commit(ctx, cmd); err != nil && !errors.Is(err, artifact.ErrStale) {
			return 0, err
		}
	}

	// If work remains, start the next round without a delay.
	if len(results) < len(seqs) || from+blobBatch < end {
		return 0, bucketErr
	}
	return blobsEvery, bucketErr
}

// dueRetries returns the failed changes that should be retried now. It also records the oldest
// failure for status reports, and drops the entries of u.retries that are no longer in missing.
func (u *blobUploader) dueRetries(missing []int64) (seqs []int64) {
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
		if r.err != nil && (oldest.err == nil || r.since.Before(oldest.since)) {
			oldest = r
		}
	}

	u.retries = retries
	u.w.health.setOldestRetry(oldest)
	return seqs
}

// postpone schedules a retry for a failed change. The delay doubles with each failure.
func (u *blobUploader) postpone(seq int64, err error) {
	r, known := u.retries[seq]
	if !known {
		r.since = time.Now()
	}

	r.at = time.Now().Add(min(max(time.Since(r.since), firstBlobRetry), maxBlobRetry))
	r.err = err
	u.retries[seq] = r
}

// uploadAll uploads the blobs of the given catalog changes and returns one result per upload that
// it started. It stops early after batchTime or if the bucket returns an error.
//
// The changes in seqs[:numRetries] are retries. Their errors may be specific to one object, so they
// stop the other uploads only if the bucket is unreachable.
func (u *blobUploader) uploadAll(ctx context.Context, seqs []int64,
	numRetries int) (results []error, bucketErr error) {
	var g errgroup.Group
	var failed atomic.Bool
	budget := semaphore.NewWeighted(uploadingBytes)

	results = make([]error, len(seqs))
	begin, n := time.Now(), 0
	for ; n < len(seqs) && !failed.Load() && time.Since(begin) < batchTime; n++ {
		seq := seqs[n]
		result := &results[n]
		isRetry := n < numRetries
		weight := u.weightOf(ctx, seq)
		if budget.Acquire(ctx, weight) != nil {
			break
		}

		g.Go(func() error {
			defer budget.Release(weight)

			*result = u.uploadChange(ctx, seq)
			if *result == nil || errors.Is(*result, errNoLocalCopy) || errors.Is(*result, bucket.ErrArchived) {
				return nil
			}
			if !isRetry || !IsReachable(ctx, u.w.config.Bucket) {
				failed.Store(true)
			}
			return *result
		})
	}

	bucketErr = g.Wait()
	u.failing = failed.Load()
	return results[:n], bucketErr
}

// weightOf returns how much of the uploadingBytes budget a change's upload uses.
func (u *blobUploader) weightOf(ctx context.Context, seq int64) int64 {
	const (
		minShare = uploadingBytes / parallelUploads
		maxShare = uploadingBytes / parallelRequests
	)
	if u.failing {
		return maxShare
	}

	// The error is ignored because uploadChange repeats this lookup and reports it.
	change, _, _ := u.w.config.Replica.Catalog.Change(ctx, seq)
	return min(max(change.Manifest.Zip.Size, minShare), maxShare)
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
		if err := u.uploadBlob(ctx, change.Manifest, kind, u.retries[seq].err); err != nil {
			return err
		}
	}
	return nil
}

// uploadBlob ensures that one blob is in the bucket. lastErr is the result of the previous attempt.
func (u *blobUploader) uploadBlob(ctx context.Context, m artifact.Manifest, kind artifact.Kind, lastErr error) error {
	c, ref := u.w.config, m.Ref(kind)
	name := bucket.BlobName(ref.Digest)
	// The blob may already have been uploaded by an earlier leader or cluster, or for another
	// change. Upload it only if the object is missing, damaged, unreadable or archived.
	err := verify(ctx, c.Bucket, name, ref)
	if err == nil {
		err = checkTier(ctx, c.Bucket, name)
	}
	if err == nil {
		return nil
	}
	if errors.Is(err, bucket.ErrArchived) && errors.Is(lastErr, bucket.ErrArchived) {
		return err // the server refuses to overwrite it, so wait until the operator has rehydrated it
	}
	if !isLost(err) && !IsReachable(ctx, c.Bucket) {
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

	err = upload(ctx, c.Bucket, name, ref, f)
	if errors.Is(err, artifact.ErrDamaged) {
		// The corruption may have come from our own disk, so have the store verify its copy again.
		c.Blobs.ForgetVerified(ref.Digest)
	}
	return err
}
