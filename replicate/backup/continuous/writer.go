package continuous

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
	"modmirror/mirror/store/bucket"
)

// Config configures a [Writer]. All fields are required.
type Config struct {
	Cluster
	Bucket     bucket.Store
	Open       Opener
	Keep       time.Duration // how far back a restore can go
	Blobs      *store.Store  // its directory also has the tiles and the temporary copy of a base
	CheckSpace func(need int64) error
	// Damaged has the node repair its copy of a blob.
	Damaged func(ctx context.Context, m artifact.Manifest, k artifact.Kind, why error)
	Log     *slog.Logger
}

// A Writer writes the continuous backup while its node leads. It keeps no state on disk: the bucket
// and the catalog tell the next leader where to continue.
type Writer struct {
	config Config
	health health
	heir   succession
	owned  atomic.Bool // the last look at the chain found this cluster's segment at its end
	holds  atomic.Bool // like owned, but a failed look does not change it
	rebase atomic.Bool // an object that the last moment needs is lost
	relist atomic.Bool // the bucket may have lost its tiles

	stopOnce sync.Once
	stop     chan struct{} // closed by Flush
	running  chan struct{} // lock; held during a term of office
}

// NewWriter returns a Writer. It makes no request.
func NewWriter(c Config) *Writer {
	w := &Writer{config: c, stop: make(chan struct{}), running: make(chan struct{}, 1)}
	w.health.log = c.Log
	return w
}

const (
	officeEvery = time.Second // between two looks at the leadership
	firstRetry  = time.Second
	lastRetry   = 30 * time.Second
	flushLimit  = 5 * time.Second
)

// Run writes the backup whenever this node leads, until ctx ends or [Writer.Flush] is called.
func (w *Writer) Run(ctx context.Context) {
	replica, start := w.config.Replica, time.Now()
	for ok := true; ok; ok = w.pause(ctx) {
		// A new cluster raises its feature level within seconds. Only a longer wait is a fault.
		if replica.InOffice() && (replica.Bucket.Supported() == nil || time.Since(start) > failingLimit) {
			w.lead(ctx)
		}
	}
}

// pause waits for the next look at the leadership, and reports whether the writer goes on.
func (w *Writer) pause(ctx context.Context) bool {
	select {
	case <-time.After(officeEvery):
		return true
	case <-ctx.Done():
	case <-w.stop:
	}
	return false
}

// lead runs the jobs of one term of office. Each has its own goroutine, so that a backlog of blobs
// does not delay the catalog.
func (w *Writer) lead(ctx context.Context) {
	select {
	case w.running <- struct{}{}:
		defer func() { <-w.running }()
	default: // Flush has the lock
		return
	}
	w.health.begin()
	defer w.health.end()
	defer w.owned.Store(false)
	defer w.holds.Store(false)

	term, cancel := context.WithCancel(ctx)
	shipper := &shipper{w: w}
	var g sync.WaitGroup
	g.Go(func() { w.repeat(term, jobCatalog, shipper.round); shipper.dropUpload() })
	g.Go(func() { w.answerClaims(term) })
	g.Go(func() { w.repeat(term, jobBlobs, newBlobUploader(w).round) })
	g.Go(func() { w.repeat(term, jobTiles, (&tileUploader{w: w}).round) })
	g.Go(func() {
		if artifact.Sleep(term, firstPrune) {
			w.repeat(term, jobPrune, w.prune)
		}
	})
	for w.pause(ctx) && w.config.Replica.InOffice() {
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
		if wait = officeEvery; j != jobCatalog && !w.owned.Load() {
			continue
		}

		var err error
		if wait, err = run(ctx); ctx.Err() != nil {
			return
		}
		if w.health.report(j, err); err == nil || j == jobCatalog && errors.Is(err, ErrForeign) {
			retry = firstRetry
		} else {
			wait, retry = max(wait, retry), min(2*retry, lastRetry)
		}
	}
}

// Flush ends [Writer.Run]. If this node leads, it then writes the last changes, for at most 5 s.
func (w *Writer) Flush(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	w.stopOnce.Do(func() { close(w.stop) })
	select {
	case w.running <- struct{}{}:
		defer func() { <-w.running }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !w.config.Replica.InOffice() {
		return nil
	}
	defer w.endDisplacement(ctx)

	shipper := &shipper{w: w, last: true}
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
