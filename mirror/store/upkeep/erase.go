package upkeep

import (
	"context"
	"iter"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/task"
)

// Drops is the part of the catalog that an [Eraser] reads. A zip is "dropped" when it leaves the
// catalog, either because the cluster evicts it or because an operator removes it.
type Drops interface {
	// Epoch returns a counter that increases whenever a zip is dropped from the catalog.
	Epoch() uint64
	// Dropped iterates over the zips that must be erased.
	Dropped(ctx context.Context) iter.Seq2[artifact.DroppedZip, error]
	// LastDrop reports whether the zip of m must be erased now. If so, the zip may be deleted even
	// though this node has promised a peer to keep it.
	LastDrop(ctx context.Context, m module.Version) (seq int64, erase bool, err error)
}

// Eraser deletes zips from this node's disk after the cluster has evicted them or an operator has
// removed them. See the package documentation.
type Eraser struct {
	collector *Collector
	drops     Drops
	erased    prometheus.Counter
	copies    *Copies
	zipsLeft  atomic.Int64

	mu sync.Mutex
	// backupSeq is the catalog position up to which the latest backup reads. It is guarded by mu.
	backupSeq int64
	// backupAt is when the latest backup last made a request. It is guarded by mu.
	backupAt time.Time
}

const (
	eraseTick = time.Second
	// eraseRetry is the maximum delay before retrying zips that could not be deleted.
	eraseRetry = 10 * time.Minute
	// fullScanInterval is how often all evicted and removed zips are checked again. This catches a
	// zip whose download finished after it had left the catalog.
	fullScanInterval  = time.Hour
	backupIdleTimeout = 10 * time.Minute // a backup that is idle for this long is considered finished
)

// NewEraser returns an Eraser for the collector's store. The collector must have
// [CollectorConfig.Names] set.
func NewEraser(c *Collector, drops Drops, copies *Copies) (*Eraser, error) {
	e := &Eraser{collector: c, drops: drops, copies: copies}
	c.removals = copies.Removals
	copies.collector = c

	var set metric.Set
	e.erased = set.Counter("modmirror_room_erased_bytes_total",
		"Bytes of evicted and removed zips that this node has deleted.")
	set.GaugeFunc("modmirror_room_unerased_zips",
		"Evicted and removed zips, and cached copies of removed versions such as git clones, that this node could not delete yet.",
		func() float64 { return float64(e.Left()) })
	return e, set.Register(c.config.Metrics)
}

// Left returns how many zips, and other copies of removed versions, could not be deleted yet.
func (e *Eraser) Left() int64 { return e.zipsLeft.Load() + e.copies.left.Load() }

// Run erases zips until ctx is done. It must be called only once.
func (e *Eraser) Run(ctx context.Context) {
	var g sync.WaitGroup
	defer g.Wait()
	g.Go(func() { e.copies.run(ctx, e.collector.config, e.drops) })

	var (
		epoch uint64
		// from is the catalog position at which to resume looking for zips to delete.
		from int64
		// due is when to look again. If a zip leaves the catalog before then, we look immediately.
		due time.Time
		// fullScanAt is when to start over from the beginning of the catalog.
		fullScanAt time.Time
		wait       time.Duration // the current retry delay
	)
	for task.Sleep(ctx, eraseTick) {
		start := time.Now()
		if current := e.drops.Epoch(); current != epoch {
			epoch = current
			wait = 0
		} else if start.Before(due) {
			continue
		}

		if !start.Before(fullScanAt) {
			from = 0
			fullScanAt = start.Add(fullScanInterval)
		}
		next, done, err := e.erase(ctx, from)
		from = next
		due = fullScanAt
		if !done {
			wait = min(max(2*wait, eraseTick), eraseRetry)
			due = start.Add(wait)
		}

		if err != nil && ctx.Err() == nil {
			e.collector.config.Log.Info("evicted zips cannot be erased now", "retry", wait, "err", err)
		}
		// The search may have read the whole catalog, so pause for as long as it took.
		task.Sleep(ctx, time.Since(start))
	}
}

// erase deletes the zips that were evicted or removed from the catalog at seq from or later. It
// returns the seq at which the next call must start, and whether all these zips were deleted.
func (e *Eraser) erase(ctx context.Context, from int64) (next int64, done bool, err error) {
	config := e.collector.config
	if next, err = config.Names.Next(ctx); err != nil {
		return from, false, err
	}

	p := &pass{collector: e.collector}
	left := 0
	for z, readErr := range e.drops.Dropped(ctx) {
		if readErr != nil {
			return from, false, readErr
		}
		if z.Seq < from || !e.isOnDisk(z) {
			continue
		}

		// After the first error, only count the remaining zips. An evicted zip is kept while a
		// backup may need it, but a removed zip is not.
		if err == nil && (z.Removed || z.Seq < e.backupPosition()) {
			err = e.eraseOne(ctx, p, z)
		}
		if e.isOnDisk(z) {
			left++
			next = min(next, z.Seq)
		} else {
			e.erased.Add(float64(z.Ref.Size))
		}
	}

	e.zipsLeft.Store(int64(left))
	return next, left == 0, err
}

func (e *Eraser) isOnDisk(z artifact.DroppedZip) bool {
	s := e.collector.config.Store
	return s.BlobSize(z.Ref.Digest)+s.Trash.Size(z.Ref.Digest) > 0
}

// eraseOne deletes a zip from the disk. It keeps the zip if the catalog no longer marks it for
// deletion, if another operation has reserved the blob in the store, or if another manifest refers
// to it.
func (e *Eraser) eraseOne(ctx context.Context, p *pass, z artifact.DroppedZip) (err error) {
	config := e.collector.config
	if p.referenced == nil {
		if err := p.settle(ctx); err != nil {
			return err
		}
		if p.referenced, err = readRefFilter(ctx, config.Names, p.pause); err != nil {
			return err
		}
	}

	confirm := func() bool {
		_, erase, err := e.drops.LastDrop(ctx, z.Module)
		return err == nil && erase && p.stillUnreferenced(ctx, z.Ref.Digest)
	}
	return config.Store.Erase(z.Ref.Digest, confirm)
}

// BackupStarts records that a backup is reading this node's catalog up to seq. Zips that are
// evicted after that point stay on disk until the backup ends, unless an operator removes them or
// disk space runs low.
func (e *Eraser) BackupStarts(seq int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.backupSeq = seq
	e.backupAt = e.collector.config.Clock()
}

// BackupReads records that the backup announced by [Eraser.BackupStarts] has made another request.
// After backupIdleTimeout without such a call, evicted zips are no longer kept for it.
func (e *Eraser) BackupReads() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.backupAt = e.collector.config.Clock()
}

// backupPosition returns the catalog position of the running backup. Zips evicted at or after that
// position must be kept for the backup. It returns math.MaxInt64 if no backup is running or disk
// space is low.
func (e *Eraser) backupPosition() int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	if c := e.collector.config; c.Clock().Sub(e.backupAt) > backupIdleTimeout || c.DiskLow() {
		return math.MaxInt64
	}
	return e.backupSeq
}
