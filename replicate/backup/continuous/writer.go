package continuous

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
	"modmirror/mirror/store/bucket"
)

// Config configures a [Writer]. All fields are required.
type Config struct {
	Cluster
	Bucket bucket.Store
	Open   Opener
	Keep   time.Duration // how far back a restore can go
	Blobs  *store.Store  // its directory also has the tiles and the temporary copy of a base
	Space  *disk.Space
	// Damaged tells the node to repair its copy of a blob.
	Damaged func(ctx context.Context, m artifact.Manifest, k artifact.Kind, why error)
	Log     *slog.Logger
}

// A Writer writes the continuous backup while its node leads. It keeps no state on disk: the bucket
// and the catalog tell the next leader where to continue.
type Writer struct {
	config     Config
	health     health
	succession succession
	owned      atomic.Bool // the last check found this cluster's segment at the end of the chain
	holds      atomic.Bool // like owned, but it keeps its value when a check fails
	rebase     atomic.Bool // an object that the last moment needs is lost
	relist     atomic.Bool // the bucket may have lost its tiles

	stopOnce sync.Once
	stop     chan struct{}  // closed by Flush
	running  task.Semaphore // lock; held by lead and by Flush
}

// NewWriter returns a Writer. It makes no request.
func NewWriter(c Config) *Writer {
	w := &Writer{config: c, stop: make(chan struct{}), running: make(task.Semaphore, 1)}
	w.health.log = c.Log
	return w
}

const (
	leaderCheckEvery = time.Second
	firstRetry       = time.Second
	maxRetryWait     = 30 * time.Second
	flushLimit       = 5 * time.Second
)

// Run writes the backup whenever this node leads, until ctx ends or [Writer.Flush] is called.
func (w *Writer) Run(ctx context.Context) {
	replica, start := w.config.Replica, time.Now()
	for {
		// A new cluster raises its feature level within seconds. Only a longer wait is a fault.
		if replica.IsActiveLeader() && (replica.Bucket.Supported() == nil || time.Since(start) > failingLimit) {
			w.lead(ctx)
		}
		if !w.pause(ctx) {
			return
		}
	}
}

// pause waits until the next check of the leadership. It returns false if the writer must stop.
func (w *Writer) pause(ctx context.Context) bool {
	select {
	case <-time.After(leaderCheckEvery):
		return true
	case <-ctx.Done():
	case <-w.stop:
	}
	return false
}

// lead runs the jobs until this node no longer leads. Each has its own goroutine, so that a backlog
// of blobs does not delay the catalog.
func (w *Writer) lead(ctx context.Context) {
	if !w.running.TryAcquire() { // Flush has the lock
		return
	}
	defer w.running.Release()

	w.health.begin()
	defer w.health.end()
	defer w.owned.Store(false)
	defer w.holds.Store(false)

	term, cancel := context.WithCancel(ctx)
	shipper := &shipper{w: w}
	var g sync.WaitGroup
	g.Go(func() {
		w.repeat(term, jobCatalog, shipper.round)
		shipper.dropUpload()
	})
	g.Go(func() { w.answerClaims(term) })
	g.Go(func() { w.repeat(term, jobBlobs, newBlobUploader(w).round) })
	g.Go(func() { w.repeat(term, jobTiles, (&tileUploader{w: w}).round) })
	g.Go(func() {
		if artifact.Sleep(term, firstPrune) {
			w.repeat(term, jobPrune, w.prune)
		}
	})

	for w.pause(ctx) {
		if !w.config.Replica.IsActiveLeader() {
			break
		}
	}
	cancel()
	g.Wait()
}

// A round does the work that is due, and returns the time until the next round.
type round func(context.Context) (time.Duration, error)

// repeat runs the rounds of a job until ctx ends. Only the job of the catalog runs while the owner
// of the prefix is in doubt.
func (w *Writer) repeat(ctx context.Context, j job, run round) {
	retry := firstRetry
	for wait := time.Duration(0); ctx.Err() == nil && artifact.Sleep(ctx, wait); {
		if j != jobCatalog && !w.owned.Load() {
			wait = leaderCheckEvery
			continue
		}

		var err error
		wait, err = run(ctx)
		if ctx.Err() != nil {
			return
		}
		w.health.report(j, err)

		if err == nil || j == jobCatalog && errors.Is(err, ErrForeign) {
			retry = firstRetry
		} else {
			wait = max(wait, retry)
			retry = min(2*retry, maxRetryWait)
		}
	}
}

// Flush ends [Writer.Run]. If this node leads, it then writes the last changes, for at most 5 s.
func (w *Writer) Flush(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	w.stopOnce.Do(func() { close(w.stop) })
	if !w.running.Acquire(ctx) {
		return ctx.Err()
	}
	defer w.running.Release()

	if !w.config.Replica.IsActiveLeader() {
		return nil
	}
	defer w.endDisplacement(ctx)

	shipper := &shipper{w: w, stopping: true}
	if _, err := shipper.round(ctx); err != nil || !w.owned.Load() {
		return err
	}

	// The second round of the shipper carries the progress of the blobs.
	for _, run := range []round{newBlobUploader(w).round, shipper.round, (&tileUploader{w: w}).round} {
		_, failed := run(ctx)
		err = errors.Join(err, failed)
	}
	return err
}
