package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
)

// This file deletes blobs to which no manifest refers, such as a zip that was stored just before a
// crash and never published. Such a blob is called a leftover.
//
// Each pass reads the catalog into a refFilter, and then lists the store one shard at a time. A
// blob that has been a leftover for 24 hours is moved to the trash, and a later pass deletes it
// from there. Before it acts, a pass "settles" the catalog: it waits until this node has applied
// every commit that could refer to the blobs it has listed. The package documentation explains why
// that is safe.

// Leftover is how long a blob must stay unreferenced before it is collected, not counting downtime.
// A node that acknowledges a blob promises to keep it for this long.
const Leftover = 24 * time.Hour

const (
	// firstCollect is the delay before the first garbage collection. It is short, so that a node
	// that restarts often still collects garbage.
	firstCollect = 10 * time.Minute
	// retryCollect is the delay after a collection that failed or freed too little space.
	retryCollect = 10 * time.Minute
	// collectPause is how long to sleep after moving or deleting a blob. It is also the longest
	// sleep between shards.
	collectPause  = 25 * time.Millisecond
	diskLowEvery  = time.Minute
	settleTimeout = 30 * time.Second
)

// Garbage is the result of one garbage collection. After a dry run, it says what would have been
// done.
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

// CollectorConfig configures a [Collector]. Only Store is required.
type CollectorConfig struct {
	Store *store.Store
	Names Names                      // the catalog; if nil, no garbage is collected
	Waits func(artifact.Digest) bool // reports whether a blob is waiting to be published
	// Every is the interval between collections. If it is 0, garbage is collected only when Collect
	// is called.
	Every time.Duration
	// TrashKeep is how long a blob stays in the trash. If it is 0, the next collection deletes the
	// blob.
	TrashKeep time.Duration
	DiskLow   func() bool           // if it reports true, the trash is emptied early
	Clock     func() time.Time      // used only to measure durations; default time.Now
	Log       *slog.Logger          // if nil, nothing is logged
	Metrics   prometheus.Registerer // may be nil
}

// Collector collects the garbage of one store. It is safe for concurrent use.
type Collector struct {
	config    CollectorConfig
	leftovers *leftovers // nil if garbage collection is disabled
	metrics   garbageMetrics
	pause     time.Duration // see collectPause

	removals func(context.Context) ([]artifact.Removal, error) // set by NewEraser; may be nil

	pass sync.Mutex // held while a collection is running

	mu     sync.Mutex // guards the fields below
	last   Garbage    // result of the last successful collection
	err    error      // error from the last collection, if it failed
	failed time.Time  // when a collection last failed
}

// NewCollector returns a Collector. It starts no goroutines.
func NewCollector(config CollectorConfig) (*Collector, error) {
	if config.Waits == nil {
		config.Waits = func(artifact.Digest) bool { return false }
	}
	if config.DiskLow == nil {
		config.DiskLow = func() bool { return false }
	}
	if config.Clock == nil {
		config.Clock = time.Now
	}
	if config.Log == nil {
		config.Log = slog.New(slog.DiscardHandler)
	}

	c := &Collector{config: config, pause: collectPause}
	if err := c.metrics.register(config.Metrics); err != nil {
		return nil, err
	}
	if config.Names != nil {
		c.leftovers = openLeftovers(config.Store, config.Clock, config.Log)
	}
	return c, nil
}

// ErrNoPass means that the collector cannot run now. It matches [artifact.ErrUnavailable].
var ErrNoPass = fmt.Errorf("no garbage is collected: %w", artifact.ErrUnavailable)

// Run collects garbage periodically until ctx is done. It runs an extra pass if the disk is nearly
// full and the trash is not empty. Call it once.
func (c *Collector) Run(ctx context.Context) error {
	if c.leftovers == nil || c.config.Every <= 0 {
		<-ctx.Done()
		return nil
	}

	next := time.Now().Add(min(firstCollect, c.config.Every))
	var tried time.Time
	tick := time.NewTicker(min(diskLowEvery, c.config.Every))
	defer tick.Stop()

	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}

		now := time.Now()
		needsSpace := now.Sub(tried) >= retryCollect && c.Last().Trash.Blobs > 0 && c.config.DiskLow()
		if now.Before(next) && !needsSpace {
			continue
		}

		next, tried = now.Add(c.config.Every), now
		if _, err := c.Collect(ctx, false); err != nil && ctx.Err() == nil {
			c.config.Log.Info("garbage collection failed, and will be retried", "err", err)
			next = now.Add(min(retryCollect, c.config.Every))
		}
	}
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
	return c.failed, c.err
}

// Collect runs a garbage collection now. A dry run changes nothing.
func (c *Collector) Collect(ctx context.Context, dryRun bool) (Garbage, error) {
	if c.leftovers == nil {
		return Garbage{}, fmt.Errorf("this node has no data directory of its own: %w", ErrNoPass)
	}
	if !c.pass.TryLock() {
		return Garbage{}, fmt.Errorf("another pass is under way: %w", ErrNoPass)
	}
	defer c.pass.Unlock()

	p := &pass{c: c, found: Garbage{Time: time.Now().UTC(), DryRun: dryRun}}
	err := p.run(ctx)
	if dryRun {
		return p.found, err
	}

	c.mu.Lock()
	c.err = err
	if err == nil {
		c.last = p.found
	} else {
		c.failed = time.Now()
	}
	c.mu.Unlock()

	c.metrics.count(p.found, err)
	if g := p.found; g.Collected.Blobs+g.Removed.Blobs > 0 {
		c.config.Log.Info("garbage collected", "blobs", g.Collected.Blobs, "bytes", g.Collected.Bytes,
			"removed", g.Removed.Blobs, "removedBytes", g.Removed.Bytes, "early", g.Early)
	}
	return p.found, err
}

// pass holds the state of one garbage collection.
type pass struct {
	c          *Collector
	referenced *refFilter
	found      Garbage

	// unnamed lists the unreferenced blobs found so far, and trash the blobs found in the trash.
	unnamed, trash []artifact.Digest
}

func (p *pass) run(ctx context.Context) error {
	if err := p.c.config.Store.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrNoPass, err)
	}
	// If the catalog cannot be brought up to date, fail now rather than after reading all of it.
	if err := p.settle(ctx); err != nil {
		return err
	}

	var err error
	if p.referenced, err = readRefFilter(ctx, p.c.config.Names, p.pause); err != nil {
		return fmt.Errorf("%w: read the catalog: %w", ErrNoPass, artifact.NotAbsent(err))
	}

	var bad error
	for shard := range store.Shards {
		start := time.Now()
		err := p.shard(ctx, byte(shard))
		isFinal := errors.Is(err, ErrNoPass) || ctx.Err() != nil || p.c.config.Store.Err() != nil
		if err != nil && isFinal {
			return err
		}
		// Continue after other errors. If the disk is full, emptying the trash of later shards may
		// help.
		bad = cmp.Or(bad, err)

		// Pause no longer than the shard took, because an operator may be waiting for "modmirror
		// gc".
		if !artifact.Sleep(ctx, min(time.Since(start), p.c.pause)) {
			return context.Cause(ctx)
		}
	}

	if p.found.DryRun {
		return bad
	}
	return cmp.Or(bad, p.c.leftovers.observe(p.unnamed, p.trash))
}

// pause sleeps briefly, so that other work can use the disk.
func (p *pass) pause(ctx context.Context) error {
	artifact.Sleep(ctx, p.c.pause)
	return context.Cause(ctx)
}

func (p *pass) settle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	if err := p.c.config.Names.Settle(ctx); err != nil {
		return fmt.Errorf("%w: %w", ErrNoPass, artifact.NotAbsent(err))
	}
	return nil
}

// shard collects the garbage in one blob directory, and deletes expired blobs from the
// corresponding trash directory.
func (p *pass) shard(ctx context.Context, shard byte) error {
	all, err := p.c.config.Store.ShardDigests(shard)
	if err != nil {
		return err
	}
	trash, err := p.c.config.Store.Trash.Digests(shard)
	if err != nil {
		return err
	}
	p.found.Blobs += int64(len(all))

	unnamed := p.free(all)
	// Bring the catalog up to date after listing the shard, not before. Only then is it certain to
	// contain the commits for the listed blobs.
	if len(unnamed)+len(trash) > 0 {
		if err := p.settle(ctx); err != nil {
			return err
		}
		if err := p.referenced.catchUp(ctx); err != nil {
			return fmt.Errorf("%w: read the catalog: %w", ErrNoPass, artifact.NotAbsent(err))
		}
		unnamed = p.free(unnamed)
	}
	p.unnamed = append(p.unnamed, unnamed...)
	p.trash = append(p.trash, trash...)

	// Empty the trash first, because that frees disk space.
	for _, d := range trash {
		if err := p.remove(ctx, d); err != nil {
			return err
		}
	}
	for _, d := range unnamed {
		if err := p.collect(ctx, d); err != nil {
			return err
		}
	}
	return nil
}

// free returns the digests that neither a manifest nor a pending publication references.
func (p *pass) free(all []artifact.Digest) (out []artifact.Digest) {
	for _, d := range all {
		if !p.referenced.has(d) && !p.c.config.Waits(d) {
			out = append(out, d)
		}
	}
	return out
}

// stillFree reports whether a blob is still unreferenced after reading the latest catalog changes.
// The store calls it while it has exclusive access to the blob.
func (p *pass) stillFree(ctx context.Context, d artifact.Digest) bool {
	return p.referenced.catchUp(ctx) == nil && !p.referenced.has(d) && !p.c.config.Waits(d)
}

// collect moves a blob to the trash if it has been unreferenced for long enough.
func (p *pass) collect(ctx context.Context, d artifact.Digest) error {
	size := p.c.config.Store.BlobSize(d)
	if !p.found.DryRun && p.isRemoved(ctx, d) {
		gone, err := p.eraseRemoved(ctx, d)
		if gone {
			p.found.Removed.add(size)
		}
		return err
	}

	due := func() bool { age, _ := p.c.leftovers.age(d); return age >= Leftover }
	if !due() {
		p.found.Leftovers.add(size)
		age, _ := p.c.leftovers.age(d)
		p.found.Oldest = max(p.found.Oldest, int64(age/time.Second))
		return nil
	}

	if p.found.DryRun {
		p.found.Collected.add(size)
		return nil
	}

	moved, err := p.c.config.Store.Trash.Add(d, func() bool { return due() && p.stillFree(ctx, d) })
	if err != nil || !moved {
		return err
	}
	p.trash = append(p.trash, d)
	p.found.Collected.add(size)
	p.found.Trash.add(size)
	// Moving the blob took two fsyncs, so let other work use the disk.
	return p.pause(ctx)
}

// remove deletes a blob from the trash once TrashKeep has passed. If a manifest now refers to the
// blob and the store has no other copy, it restores the blob instead.
func (p *pass) remove(ctx context.Context, d artifact.Digest) error {
	s := p.c.config.Store
	size := s.Trash.Size(d)
	isNeeded := p.referenced.has(d) && s.BlobSize(d) == 0
	if isNeeded && !p.found.DryRun && s.Durable(artifact.Ref{Digest: d, Size: size}) == nil {
		return nil
	}

	_, age := p.c.leftovers.age(d)
	due := age >= p.c.config.TrashKeep
	early := !due && p.c.config.DiskLow()
	if !due && !early {
		p.found.Trash.add(size)
		return nil
	}

	if p.found.DryRun {
		p.found.Removed.add(size)
		return nil
	}

	removed, err := s.Trash.Drop(d, func() bool { return p.stillFree(ctx, d) || s.BlobSize(d) > 0 })
	if err != nil || !removed {
		p.found.Trash.add(size)
		return err
	}
	p.found.Removed.add(size)
	p.found.Early = p.found.Early || early
	return p.pause(ctx)
}

// Reserve protects d from collection until release is called, and for at least [Leftover], even
// across a crash. Reserve a blob before you look for it or store it. Release it before you give an
// ack, or after your own publication has committed or failed.
func (c *Collector) Reserve(d artifact.Digest) (release func(), err error) {
	release = c.config.Store.Reserve(d)
	if err := c.leftovers.forget(d); err != nil {
		release()
		return nil, fmt.Errorf("keep sha256:%v from being collected: %w", d, err)
	}
	return release, nil
}
