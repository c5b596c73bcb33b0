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

// A small object mostly waits for round trips, so many are uploaded at a time. A few large ones fill
// the link, and more of them would only delay the commits on their way to the bucket.
const (
	parallelRequests = 4
	parallelUploads  = 48
	uploadingBytes   = 8 << 20 // the limit for all running uploads; one blob counts as a quarter at most
)

const (
	blobsEvery     = 2 * time.Second
	blobBatch      = 1024             // the largest number of changes in one round
	batchTime      = 10 * time.Second // a round begins no upload after this time
	firstBlobRetry = 5 * time.Second
	lastBlobRetry  = 10 * time.Minute
)

// errNoLocalCopy means that a blob is neither in the bucket nor intact on this node. The node's syncer
// pulls it, if any source has it.
var errNoLocalCopy = errors.New("the leader has no intact copy")

// A blobUploader uploads the blobs of all changes in order, and commits its progress: a seq up to
// which all changes are uploaded, and a list of exceptions. A change whose upload fails becomes an
// exception, and is tried again later. One goroutine uses it.
type blobUploader struct {
	w       *Writer
	retries map[int64]retry // the state of each exception, by seq
	ahead   int64           // the next change to upload while the list of exceptions is full
	failing bool            // the bucket failed in the last round, so it gets few requests at a time
}

type retry struct {
	since time.Time // the first failure
	at    time.Time // the next attempt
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

	// Without room for another exception the progress cannot move, but new blobs still need a copy.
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

// due returns the exceptions to try now, and reports the oldest one.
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

// postpone schedules the next attempt for an exception. The wait doubles with each failure.
func (u *blobUploader) postpone(seq int64, why error) {
	r, known := u.retries[seq]
	if !known {
		r.since = time.Now()
	}

	r.at = time.Now().Add(min(max(time.Since(r.since), firstBlobRetry), lastBlobRetry))
	r.why = why
	u.retries[seq] = r
}

// uploadAll uploads the changes in seqs, and returns a result for each one that it has begun. It
// stops early after batchTime, or when the bucket fails. The changes in seqs[:retried] have failed
// before. Their errors may concern one object only, so they must not stop the other uploads.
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

// weightOf returns the part of uploadingBytes that the upload of a change takes.
func (u *blobUploader) weightOf(ctx context.Context, seq int64) int64 {
	const least, most = uploadingBytes / parallelUploads, uploadingBytes / parallelRequests
	if u.failing {
		return most
	}

	change, _, _ := u.w.config.Replica.Catalog.Change(ctx, seq) // uploadChange reports an error
	return min(max(change.Manifest.Zip.Size, least), most)
}

// uploadChange makes sure that the bucket has the blobs of a change. It skips a change that a later
// one supersedes, because its zip may be dropped or removed.
func (u *blobUploader) uploadChange(ctx context.Context, seq int64) error {
	change, current, err := u.w.config.Replica.Catalog.Change(ctx, seq)
	if errors.Is(err, artifact.ErrDamaged) { // its text can name a private module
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
	// An earlier leader, change or cluster may have written it. An unreadable object is replaced.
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
		c.Blobs.Doubt(ref.Digest) // the disk may be at fault
	}
	return err
}
