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
)

// Drops is the part of the catalog that an [Eraser] reads.
type Drops interface {
	// Epoch returns a counter that increases whenever a zip is dropped from the catalog.
	Epoch() uint64
	// Dropped iterates over the zips that must be erased.
	Dropped(ctx context.Context) iter.Seq2[artifact.DroppedZip, error]
	// LastDrop reports whether the zip of m must be erased now. If so, this node's earlier
	// acknowledgements no longer oblige it to keep the zip.
	LastDrop(ctx context.Context, m module.Version) (seq int64, erase bool, err error)
}

// Eraser deletes the zips that the cluster has dropped or removed. See the package doc.
type Eraser struct {
	collector *Collector
	drops     Drops
	erased    prometheus.Counter
	copies    *Copies // may be nil
	zipsLeft  atomic.Int64

	mu        sync.Mutex
	backupSeq int64     // guarded by mu; the latest backup covers the changes before this seq
	backupAt  time.Time // guarded by mu; the time of that backup's last request
}

const (
	eraseTick   = time.Second
	eraseRetry  = 10 * time.Minute // maximum retry delay after a pass that could not delete every zip
	eraseAll    = time.Hour        // interval of full passes, which catch zips pulled after being dropped
	backupQuiet = 10 * time.Minute // a backup that is idle for this long is considered finished
)

// NewEraser returns an Eraser for the collector's store. The collector must have
// [CollectorConfig.Names] set. The copies argument may be nil.
func NewEraser(c *Collector, drops Drops, copies *Copies) (*Eraser, error) {
	e := &Eraser{collector: c, drops: drops, copies: copies}
	if copies != nil {
		c.removals = copies.Removals
		copies.collector = c
	}

	var set metric.Set
	e.erased = set.Counter("modmirror_room_erased_bytes_total",
		"Bytes of dropped and removed zips that this node has deleted.")
	set.GaugeFunc("modmirror_room_unerased_zips",
		"Dropped and removed zips, and other copies of removed versions, that this node could not delete yet.",
		func() float64 { return float64(e.Left()) })
	return e, set.Register(c.config.Metrics)
}

// Left returns how many zips, and other copies of removed versions, could not be deleted yet.
func (e *Eraser) Left() int64 { return e.zipsLeft.Load() + e.copies.pending() }

// Run erases zips until ctx is done. It is called once.
func (e *Eraser) Run(ctx context.Context) {
	if e.copies != nil {
		var g sync.WaitGroup
		defer g.Wait()
		g.Go(func() { e.copies.run(ctx, e.collector.config, e.drops) })
	}

	var (
		epoch uint64
		from  int64     // the seq at which the next pass begins
		due   time.Time // the time of the next pass, unless there is a new drop
		full  time.Time // the time of the next pass from seq 0
		wait  time.Duration
	)
	for artifact.Sleep(ctx, eraseTick) {
		start := time.Now()
		if current := e.drops.Epoch(); current != epoch {
			epoch = current
			wait = 0
		} else if start.Before(due) {
			continue
		}

		if !start.Before(full) {
			from, full = 0, start.Add(eraseAll)
		}
		next, done, err := e.erase(ctx, from)
		from = next
		due = full
		if !done {
			wait = min(max(2*wait, eraseTick), eraseRetry)
			due = start.Add(wait)
		}

		if err != nil && ctx.Err() == nil {
			e.collector.config.Log.Info("dropped zips cannot be erased now", "retry", wait, "err", err)
		}
		artifact.Sleep(ctx, time.Since(start)) // pause, because a pass may read the whole catalog
	}
}

// erase deletes the zips that were dropped at or after the given sequence number. It returns where
// the next pass must start, and whether all of them were deleted.
func (e *Eraser) erase(ctx context.Context, from int64) (next int64, done bool, err error) {
	c := e.collector.config
	if next, err = c.Names.Next(ctx); err != nil {
		return from, false, err
	}

	p := &pass{c: e.collector}
	left := 0
	for z, readErr := range e.drops.Dropped(ctx) {
		if readErr != nil {
			return from, false, readErr
		}
		if z.Seq < from || !e.has(z) {
			continue
		}

		if err == nil && (z.Removed || z.Seq < e.backupNeeds()) {
			err = e.eraseOne(ctx, p, z)
		}
		if e.has(z) {
			left++
			next = min(next, z.Seq)
		} else {
			e.erased.Add(float64(z.Ref.Size))
		}
	}

	e.zipsLeft.Store(int64(left))
	return next, left == 0, err
}

func (e *Eraser) has(z artifact.DroppedZip) bool {
	s := e.collector.config.Store
	return s.BlobSize(z.Ref.Digest)+s.Trash.Size(z.Ref.Digest) > 0
}

// eraseOne deletes a zip, unless it is reclaimed, reserved, or named by another manifest.
func (e *Eraser) eraseOne(ctx context.Context, p *pass, z artifact.DroppedZip) (err error) {
	c := e.collector.config
	if p.referenced == nil {
		if err := p.settle(ctx); err != nil {
			return err
		}
		if p.referenced, err = readRefFilter(ctx, c.Names, p.pause); err != nil {
			return err
		}
	}

	confirm := func() bool {
		_, erase, err := e.drops.LastDrop(ctx, z.Module)
		return err == nil && erase && p.stillFree(ctx, z.Ref.Digest)
	}
	return c.Store.Erase(z.Ref.Digest, confirm)
}

// BackupStarts records that a backup reads this node's catalog up to seq. Zips that are dropped
// later stay until the backup ends, unless they are removed or disk space is low.
func (e *Eraser) BackupStarts(seq int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.backupSeq, e.backupAt = seq, e.collector.config.Clock()
}

// BackupReads records that the backup is still running.
func (e *Eraser) BackupReads() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.backupAt = e.collector.config.Clock()
}

// backupNeeds returns a sequence number. Zips dropped at or after it must be kept for a running
// backup.
func (e *Eraser) backupNeeds() int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	if c := e.collector.config; c.Clock().Sub(e.backupAt) > backupQuiet || c.DiskLow() {
		return math.MaxInt64
	}
	return e.backupSeq
}
