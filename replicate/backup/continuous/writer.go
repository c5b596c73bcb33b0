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

// Config configures a [Writer]. All fields but Ledger are required.
type Config struct {
	Cluster
	Bucket bucket.Store
	Open   Opener
	Keep   time.Duration // how far back a restore can go
	Blobs  *store.Store  // its directory also holds the tiles and temporary catalog snapshots
	Space  *disk.Space
	Ledger *Ledger
	// Damaged is called when the local copy of a blob turns out to be corrupt, so that the node can
	// repair it.
	Damaged func(ctx context.Context, m artifact.Manifest, k artifact.Kind, why error)
	Log     *slog.Logger
}

// A Writer writes the continuous backup while its node is the leader. It keeps no state on disk,
// because the next leader can work out where to resume from the bucket and the catalog.
type Writer struct {
	config   Config
	health   health
	takeover takeoverState
	// looked is what [Writer.lookForHistory] has last compared. It is guarded by running.
	looked struct {
		rules rulesVersion
		comparison
	}

	ledger *ledgerUploader // for Flush; may be nil; guarded by running

	// confirmedOwner is true if the last check found that this cluster wrote the newest segment.
	confirmedOwner atomic.Bool
	// presumedOwner is true while this cluster is believed to own the bucket prefix. Unlike
	// confirmedOwner, it stays true after a transient error.
	presumedOwner atomic.Bool
	needsNewBase  atomic.Bool // requests a new catalog snapshot, for example after an object was lost
	needsTileList atomic.Bool // requests a new listing of the bucket's tiles, which may have been lost
	// hasRivalLedger is true from the sighting of another history until its download history is read.
	hasRivalLedger atomic.Bool

	stopOnce sync.Once
	stop     chan struct{} // closed by Flush
	// running is used as a mutex to keep [Writer.lead] and [Writer.Flush] from running at the same
	// time.
	running task.Semaphore
}

// NewWriter returns a Writer. It does not contact the bucket.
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

// Run writes the backup whenever this node is the leader, until ctx is done or [Writer.Flush] is
// called.
func (w *Writer) Run(ctx context.Context) {
	replica, address, start := w.config.Replica, w.config.Bucket.String(), time.Now()
	var checkedAt time.Time
	for {
		// A new cluster reaches the required feature level within seconds, so wait quietly at
		// first. If it takes longer, start anyway so that the failure is reported.
		if replica.IsActiveLeader() && (replica.Bucket.Supported(address) == nil || time.Since(start) > failingLimit) {
			w.lead(ctx)
		} else if w.hasLongBeenLeaderless() && time.Since(checkedAt) >= checkEvery {
			w.lookForHistory(ctx)
			checkedAt = time.Now()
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

// lead runs the backup jobs for as long as this node is the leader. Each job has its own goroutine,
// so that a backlog of blob uploads does not delay the backup of the catalog.
func (w *Writer) lead(ctx context.Context) {
	if !w.running.TryAcquire() { // Flush holds the lock
		return
	}
	defer w.running.Release()

	w.health.begin()
	defer w.health.end()
	defer w.confirmedOwner.Store(false)
	defer w.presumedOwner.Store(false)

	leaderCtx, cancel := context.WithCancel(ctx)
	shipper := &shipper{w: w}
	var g sync.WaitGroup
	g.Go(func() {
		w.repeat(leaderCtx, jobCatalog, shipper.round)
		shipper.cancelUpload()
	})
	g.Go(func() { w.watchClaims(leaderCtx) })
	g.Go(func() { w.repeat(leaderCtx, jobBlobs, (&blobUploader{w: w}).round) })
	g.Go(func() { w.repeat(leaderCtx, jobTiles, (&tileUploader{w: w}).round) })
	if w.config.Ledger != nil {
		uploader := &ledgerUploader{w: w}
		w.ledger = uploader
		g.Go(func() { w.repeat(leaderCtx, jobLedger, uploader.round) })
	}
	g.Go(func() {
		if task.Sleep(leaderCtx, firstPrune) {
			w.repeat(leaderCtx, jobPrune, w.prune)
		}
	})

	for w.pause(ctx) {
		if !w.config.Replica.IsActiveLeader() {
			w.ledger = nil // another leader continues its objects
			break
		}
	}
	cancel()
	g.Wait()
}

// A round is one iteration of a background job. It returns the delay until the next one.
type round func(context.Context) (time.Duration, error)

// repeat runs a job in a loop until ctx is cancelled. Until this cluster is confirmed to own the
// backup's location in the bucket, only jobCatalog runs, since that job establishes ownership. The
// owner is the cluster that wrote the newest segment.
func (w *Writer) repeat(ctx context.Context, j job, run round) {
	retry := firstRetry
	for wait := time.Duration(0); ctx.Err() == nil && task.Sleep(ctx, wait); {
		if j != jobCatalog && !w.confirmedOwner.Load() {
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

// Flush stops [Writer.Run]. On the leader, it then uploads the remaining changes. It takes at most
// 5 seconds.
func (w *Writer) Flush(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	w.stopOnce.Do(func() { close(w.stop) })
	if !w.running.Acquire(ctx) {
		return ctx.Err()
	}
	defer w.running.Release()

	if !w.config.Replica.IsActiveLeader() || w.config.Replica.Histories.Facts().MayBeClone {
		return nil
	}
	defer w.deleteDisplacedNote(ctx)

	shipper := &shipper{w: w, oneShot: true}
	if _, err := shipper.round(ctx); err != nil || !w.confirmedOwner.Load() {
		return err
	}

	// The blob uploader commits its progress to the catalog. Back up the catalog again afterwards
	// (shipper.round), so that the backup includes that commit.
	for _, run := range []round{(&blobUploader{w: w}).round, shipper.round, (&tileUploader{w: w}).round} {
		_, roundErr := run(ctx)
		err = errors.Join(err, roundErr)
	}
	if w.ledger != nil {
		_, roundErr := w.ledger.round(ctx)
		err = errors.Join(err, roundErr)
	}
	return err
}
