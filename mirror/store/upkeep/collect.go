package upkeep

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

// Leftover is how long a blob must stay unreferenced before it is collected, not counting downtime.
// A node that acknowledges a blob promises to keep it for this long.
const Leftover = 24 * time.Hour

const (
	// firstCollect is the delay before the first garbage collection. It is short, so that a node
	// that restarts often still collects garbage.
	firstCollect = 10 * time.Minute
	// retryCollect is the retry delay after a collection that failed or freed too little space.
	retryCollect = 10 * time.Minute
	// collectPause is how long to sleep after moving or deleting a blob. It is also the longest
	// sleep between shards.
	collectPause  = 25 * time.Millisecond
	diskLowEvery  = time.Minute      // how often to check whether the disk is nearly full
	settleTimeout = 30 * time.Second // how long to wait for the catalog to catch up
)

// Garbage is the result of one garbage collection. For a dry run, it counts the blobs that would
// have been moved or deleted.
type Garbage struct {
	Time      time.Time `json:"time"`
	DryRun    bool      `json:"dryRun,omitempty"`
	Blobs     int64     `json:"blobs"`     // total number of stored blobs
	Leftovers Amount    `json:"leftovers"` // unreferenced blobs that are too recent to collect
	Collected Amount    `json:"collected"` // blobs moved to the trash
	Trash     Amount    `json:"trash"`     // blobs remaining in the trash
	Removed   Amount    `json:"removed"`   // blobs deleted from the trash
	// Early is true if blobs were deleted from the trash ahead of time because the disk was nearly
	// full.
	Early bool `json:"early"`
	// Oldest is the age in seconds of the oldest unreferenced blob that was kept.
	Oldest int64 `json:"oldest"`
}

// Amount is a number of blobs and their total size.
type Amount struct {
	Blobs int64 `json:"blobs"`
	Bytes int64 `json:"bytes"`
}

func (a *Amount) add(bytes int64) {
	a.Blobs++
	a.Bytes += bytes
}

// CollectorConfig configures a [Collector]. Store, IsPending, DiskLow and Log are required.
type CollectorConfig struct {
	Store     *store.Store
	Names     Names                      // the catalog; may be nil if only Reserve is called
	IsPending func(artifact.Digest) bool // reports whether a blob is waiting to be published
	// Every is the interval between collections. If it is 0, garbage is collected only when Collect
	// is called.
	Every time.Duration
	// TrashKeep is how long a blob stays in the trash. If it is 0, the next collection deletes the
	// blob.
	TrashKeep time.Duration
	DiskLow   func() bool      // if it reports true, the trash is emptied early
	Clock     func() time.Time // used only to measure durations; default time.Now
	Log       *slog.Logger
	Metrics   prometheus.Registerer // may be nil
}

// Collector deletes the blobs to which no manifest refers, such as a zip that was stored just
// before a crash and never published. Such a blob is called a leftover. After 24 hours a leftover
// is moved to the trash, and a later collection deletes it from there.
//
// A Collector is safe for concurrent use.
type Collector struct {
	config    CollectorConfig
	leftovers *leftovers
	metrics   garbageMetrics
	pause     time.Duration // see collectPause

	removals func(context.Context) ([]artifact.Removal, error) // set by NewEraser; may be nil

	passMu sync.Mutex // held while a collection is running

	mu       sync.Mutex // guards the fields below
	last     Garbage    // result of the last successful collection
	err      error      // error from the last collection, if it failed
	failedAt time.Time  // when a collection last failed
}

// NewCollector returns a Collector. It starts no goroutines.
func NewCollector(config CollectorConfig) (*Collector, error) {
	if config.Clock == nil {
		config.Clock = time.Now
	}

	c := &Collector{config: config, pause: collectPause}
	c.leftovers = openLeftovers(config.Store, config.Clock, config.Log)
	return c, c.metrics.register(config.Metrics)
}

// ErrNoPass means that the collector cannot run now. It matches [artifact.ErrUnavailable].
var ErrNoPass = fmt.Errorf("no garbage is collected: %w", artifact.ErrUnavailable)

// Run collects garbage periodically until ctx is done. It runs an extra pass if the disk is nearly
// full and the trash is not empty. Call it once.
func (c *Collector) Run(ctx context.Context) error {
	if c.config.Every <= 0 {
		<-ctx.Done()
		return nil
	}

	next := time.Now().Add(min(firstCollect, c.config.Every))
	var lastAttempt time.Time

	for task.Sleep(ctx, min(diskLowEvery, c.config.Every)) {
		now := time.Now()
		needsSpace := now.Sub(lastAttempt) >= retryCollect && c.Last().Trash.Blobs > 0 && c.config.DiskLow()
		if now.Before(next) && !needsSpace {
			continue
		}

		lastAttempt = now
		next = now.Add(c.config.Every)
		const dryRun = false
		if _, err := c.Collect(ctx, dryRun); err != nil && ctx.Err() == nil {
			c.config.Log.Info("garbage collection failed, and will be retried", "err", err)
			next = now.Add(min(retryCollect, c.config.Every))
		}
	}
	return nil
}

// Last returns the result of the last successful garbage collection, or the zero value if there was
// none.
func (c *Collector) Last() Garbage {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

// Err returns when and why the last garbage collection failed. The error is nil if it succeeded.
func (c *Collector) Err() (since time.Time, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failedAt, c.err
}

// Collect runs a garbage collection now. A dry run changes nothing.
func (c *Collector) Collect(ctx context.Context, dryRun bool) (Garbage, error) {
	if !c.passMu.TryLock() {
		return Garbage{}, fmt.Errorf("another pass is under way: %w", ErrNoPass)
	}
	defer c.passMu.Unlock()

	p := &pass{collector: c, result: Garbage{Time: time.Now().UTC(), DryRun: dryRun}}
	err := p.run(ctx)
	if dryRun {
		return p.result, err
	}

	c.mu.Lock()
	c.err = err
	if err == nil {
		c.last = p.result
	} else {
		c.failedAt = time.Now()
	}
	c.mu.Unlock()

	c.metrics.count(p.result, err)
	if g := p.result; g.Collected.Blobs+g.Removed.Blobs > 0 {
		c.config.Log.Info("garbage collected", "blobs", g.Collected.Blobs, "bytes", g.Collected.Bytes,
			"removed", g.Removed.Blobs, "removedBytes", g.Removed.Bytes, "early", g.Early)
	}
	return p.result, err
}

// Reserve protects d from collection until release is called, and for at least [Leftover], even
// across a crash. The caller must reserve a blob before looking for it or storing it. When storing
// the blob for a peer, call release before sending the ack. When publishing the blob, call release
// after the commit has succeeded or failed.
func (c *Collector) Reserve(d artifact.Digest) (release func(), err error) {
	release = c.config.Store.Reserve(d)
	if err := c.leftovers.resetAge(d); err != nil {
		release()
		return nil, fmt.Errorf("keep sha256:%v from being collected: %w", d, err)
	}
	return release, nil
}
