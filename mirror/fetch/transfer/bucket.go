package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"
	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/gate"
)

// BucketConfig configures a [Bucket]. Moving, IsMissing, WAN, RetryFor and Metrics are optional.
type BucketConfig struct {
	Store bucket.Store
	// Moving is used instead of Store for blobs that the catalog does not yet record as uploaded.
	// It may also search the bucket prefixes that the cluster used previously.
	Moving bucket.Store
	// Confirmed reports whether the catalog records that a version's blobs were uploaded. A missing
	// blob is a fault only if they were.
	Confirmed func(ctx context.Context, mv module.Version) bool
	// Faulty is called for each version whose object is lost, damaged or archived. It must not block.
	Faulty func(module.Version)
	// IsMissing reports whether this node must store a blob, and lacks it.
	IsMissing func(artifact.Digest) bool
	// WAN charges a body against the limit for traffic into this zone. The result is [Slowed] if the
	// read is in the background.
	WAN func(io.Reader, *artifact.Background) io.Reader

	RetryFor time.Duration // how long failed reads are retried; see [retry.Host]
	Log      *slog.Logger
	Metrics  prometheus.Registerer
}

// Bucket reads published blobs from the cluster's bucket. It is safe for concurrent use.
type Bucket struct {
	config   BucketConfig
	health   *retry.Host
	timeouts atomic.Int32 // number of consecutive requests that exceeded bucketWait
	// lastTimeout is when a request last exceeded bucketWait. It is set only after two consecutive
	// timeouts, and makes later requests give up sooner.
	lastTimeout atomic.Pointer[time.Time]
	reads       *prometheus.CounterVec
	bytes       prometheus.Counter
	logLimiter  *rate.Limiter // rate-limits logging, in case all objects are missing

	mu sync.Mutex
	// firstFail and lastFail span the current run of failed requests. Both are reset when the
	// bucket responds. They are guarded by mu.
	firstFail, lastFail time.Time
	lastErr             error // the error at lastFail; guarded by mu
	// previousFirst and previousLast span an outage of a previous address. They are guarded by mu.
	previousFirst, previousLast time.Time
	// unreadable has the missing, unconfirmed blobs whose last read has failed. It is guarded by mu.
	unreadable map[artifact.Digest]error
}

// Timeouts for the start of a response. The normal timeout is bucketWait. Once the bucket is found
// to hang, bucketShortWait replaces it for bucketHungFor, so that a build does not wait the full
// time for each of its hundreds of zips. Reading the body is limited separately, by
// [gate.TransferStall].
const (
	bucketWait      = 10 * time.Second
	bucketShortWait = time.Second
	bucketHungFor   = time.Minute
)

// The bucket is considered to be failing once all requests have failed for failingAfter. That state
// expires failingFor after the last failure, because a node that needs no more blobs would never
// notice a recovery.
const (
	failingAfter = 30 * time.Second
	failingFor   = 10 * time.Minute
)

// NewBucket returns a Bucket. It does not contact the store.
func NewBucket(c BucketConfig) *Bucket {
	b := &Bucket{
		config:     c,
		health:     retry.NewHost(c.RetryFor, nil),
		logLimiter: rate.NewLimiter(1, 20),
		unreadable: map[artifact.Digest]error{},
	}

	var metrics metric.Set
	b.reads = metrics.CounterVec("modmirror_bucket_reads_total",
		"Reads of blobs from the bucket, by outcome.", "outcome")
	for _, outcome := range []string{"done", "absent", "lost", "damaged", "failed"} {
		b.reads.WithLabelValues(outcome)
	}
	b.bytes = metrics.Counter("modmirror_bucket_read_bytes_total", "Bytes of verified blobs read from the bucket.")
	metrics.MustRegister(c.Metrics)

	return b
}

// Failure returns the last error if this node's recent reads from the bucket have all failed; see
// failingAfter. It does not contact the bucket.
func (b *Bucket) Failure() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.lastFail.Sub(b.firstFail) < failingAfter || time.Since(b.lastFail) >= failingFor {
		return nil
	}
	return b.lastErr
}

// noteResponse records that the bucket has responded, which ends the current run of failures.
func (b *Bucket) noteResponse() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.firstFail, b.lastFail = time.Time{}, time.Time{}
}

// noteFailure records a failed request, for use by [Bucket.Failure].
func (b *Bucket) noteFailure(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	if now.Sub(b.lastFail) >= failingFor {
		b.firstFail = now
	}
	b.lastFail, b.lastErr = now, err
}

// Verify reads a blob from the bucket, and returns nil if it has the right digest. If the object is
// lost or damaged, the error matches [io/fs.ErrNotExist] or [artifact.ErrVerification]. The read is
// never slowed, because a cache must evict zips as fast as its clients add them.
func (b *Bucket) Verify(ctx context.Context, mv module.Version, k artifact.Kind, ref artifact.Ref) error {
	return b.fetch(ctx, artifact.Want{Module: mv, Kind: k, Ref: ref}, func(body io.Reader, _ string) error {
		return gate.CheckDigest(ctx, ref, body)
	})
}

// fetch requests a blob once and passes the body to accept. It calls BucketConfig.Faulty if the
// object is lost, damaged or archived.
func (b *Bucket) fetch(ctx context.Context, w artifact.Want, accept func(io.Reader, string) error) error {
	key := w.Ref.Digest.String()
	if err := b.health.Admit(ctx, key); err != nil {
		return &bucketError{outcome: "failed", cause: err}
	}

	// Ask the catalog before the bucket. In the opposite order, an upload could complete between
	// the two steps, and the bucket's "not found" would be mistaken for a lost object.
	confirmed := b.config.Confirmed(ctx, w.Module)
	err := b.get(ctx, confirmed, w.Ref, w.Background, accept)
	if errors.Is(err, errSlow) {
		_ = b.health.Note(key, nil) // slow is not broken
		return err
	}

	err = b.noteHealth(ctx, key, err)
	if !confirmed && ctx.Err() == nil {
		err = b.notePrevious(err)
	}

	outcome := "failed"
	switch {
	case err == nil:
		outcome = "done"
		b.bytes.Add(float64(w.Ref.Size))
	case ctx.Err() != nil || gate.IsForged(err) || errors.Is(err, artifact.ErrNoSpace):
		return err // not the bucket's fault
	case errors.Is(err, artifact.ErrVerification):
		outcome = "damaged"
	case artifact.IsAbsent(err) && confirmed:
		outcome = "lost"
	case artifact.IsAbsent(err):
		outcome = "absent"
	}

	b.reads.WithLabelValues(outcome).Inc()
	b.noteRead(w.Ref.Digest, confirmed, err)
	isArchived := confirmed && errors.Is(err, bucket.ErrArchived)
	faulty := outcome == "lost" || outcome == "damaged" || isArchived
	if faulty {
		b.config.Faulty(w.Module)
	}
	if (faulty || outcome == "failed") && b.logLimiter.Allow() {
		b.config.Log.Warn("the bucket did not deliver a blob", "digest", w.Ref.Digest, "outcome", outcome, "err", err)
	}

	// Clients see this error, so hide the details, which include the bucket's address.
	if err != nil {
		err = &bucketError{outcome: outcome, cause: err}
	}
	return err
}

// noteHealth records the result of a read, and marks err if a retry may help. The failure of a
// previous address must not slow the requests to the current one.
func (b *Bucket) noteHealth(ctx context.Context, key string, err error) error {
	if isPrevious(err) {
		_ = b.health.Note(key, nil)
		return err
	}

	isRefusal := errors.Is(err, fs.ErrPermission) || errors.Is(err, bucket.ErrArchived)
	if ctx.Err() == nil && isRemoteOutage(err) && !isRefusal {
		err = retry.Mark(err)
	}
	return b.health.Note(key, err)
}

// notePrevious adds the start of its outage to a transient error of a previous address. Clients then
// wait out a short outage, but not a server that is gone.
func (b *Bucket) notePrevious(err error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !isPrevious(err) || retry.Of(err) == nil {
		b.previousLast = time.Time{}
		return err
	}

	if time.Since(b.previousLast) >= failingFor {
		b.previousFirst = time.Now()
	}
	b.previousLast = time.Now()
	return retry.MarkSince(err, b.previousFirst)
}

func isPrevious(err error) bool { return errors.As(err, new(*bucket.PreviousError)) }

type bucketError struct {
	outcome string
	cause   error
}

func (e *bucketError) Unwrap() error { return e.cause }
func (e *bucketError) Error() string {
	if e.outcome == "failed" {
		return "the read failed"
	}
	return "the object is " + e.outcome
}

// get requests an object, checks its size, and passes the body to accept. It gives up if the
// response does not start in time. confirmed says whether the catalog records the blob as uploaded.
func (b *Bucket) get(ctx context.Context, confirmed bool, ref artifact.Ref, background *artifact.Background,
	accept func(io.Reader, string) error) error {
	store := b.config.Store
	if !confirmed && b.config.Moving != nil {
		store = b.config.Moving
	}

	wait := bucketWait
	if at := b.lastTimeout.Load(); at != nil && time.Since(*at) < bucketHungFor {
		wait = bucketShortWait
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(wait, cancel)
	body, object, err := store.Get(ctx, bucket.BlobName(ref.Digest))
	if err == nil {
		defer body.Close()
		// Cancel the request before closing the body, because Close may block on a stalled read.
		defer cancel()
	}

	if timedOut := !timer.Stop(); timedOut {
		if wait == bucketWait && b.timeouts.Add(1) > 1 {
			b.lastTimeout.Store(new(time.Now()))
		}

		timeout := fmt.Errorf("no response within %v: %w", wait, artifact.ErrUnavailable)
		if old, ok := errors.AsType[*bucket.PreviousError](err); ok {
			return &bucket.PreviousError{Address: old.Address, Err: retry.Mark(timeout)}
		}
		b.noteFailure(timeout)
		return timeout
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) || isPrevious(err) {
		b.timeouts.Store(0)
		b.lastTimeout.Store(nil)
		b.noteResponse()
	} else if ctx.Err() == nil {
		b.noteFailure(err)
	}

	switch {
	case err != nil:
		return err
	case object.Size >= 0 && object.Size != ref.Size:
		return fmt.Errorf("the object has %d of %d bytes: %w", object.Size, ref.Size, artifact.ErrVerification)
	case b.config.WAN != nil:
		return accept(b.config.WAN(body, background), gate.FromBucket)
	}
	return accept(body, gate.FromBucket)
}
