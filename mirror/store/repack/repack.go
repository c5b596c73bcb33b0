// Package repack creates and caches uncompressed copies of module zips.
//
// The go command inflates each zip twice, to hash it and to unpack it. The h1 hash in go.sum covers
// the names and contents of the files, not their compression. An uncompressed zip therefore has the
// same hash, and costs the client much less CPU time.
//
// Promises:
//
//   - A repacked zip has the same h1 hash as in go.sum. The hash is checked during repacking.
//   - The same original gives the same bytes and the same ETag on all nodes.
//   - A file is compared with its checksum before its first use in a process, after it was
//     modified, and after a minute. A file that differs is deleted and made again.
//   - The files, including unfinished ones, stay within the size limit. They are evicted when the
//     disk runs low. They are not cataloged, backed up or replicated, so deleting them is safe.
//   - Concurrent requests share one repacking, and the number of repackings is bounded.
//
// The package does not check permissions. The caller must check access to the original zip.
package repack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/task"
)

const (
	clientWait = 10 * time.Second // after this wait, a client gets the original zip
	// repackTimeout is the timeout for repacking one zip, including the time spent in the queue.
	repackTimeout = 2 * time.Minute
	maxFlights    = 256         // limit on running and queued repack operations
	maxExpected   = 1024        // limit on versions queued by Expect; more are dropped
	retryAfter    = time.Minute // delay before retrying a zip that failed to repack
	trimEvery     = 2 * time.Second
)

// Settings configures the cache's directory and disk usage. The zero value disables repacking.
type Settings struct {
	Dir   string // created on first use; the Cache deletes unknown files in it
	Limit int64  // maximum total size in bytes

	// Spare returns how many more bytes of disk space the cache may use. If the result is negative,
	// the cache frees that much. If Spare is nil, only Limit applies.
	Spare func() int64
	// Writable returns an error while nothing may be written to the disk. It may be nil.
	Writable func() error
}

// Config configures a Cache.
type Config struct {
	Settings
	Manifest func(context.Context, module.Version) (artifact.Manifest, error)
	// OpenZip opens the verified original. It returns a nil file if the disk has no space for it.
	OpenZip func(context.Context, artifact.Manifest) (*os.File, error)
	// IsLocal reports whether a blob is on this node's disk.
	IsLocal func(artifact.Ref) bool
	Log     *slog.Logger
	Metrics prometheus.Registerer // may be nil
}

// Cache holds the repacked zips of one node. It is safe for concurrent use.
type Cache struct {
	config  Config
	files   *directory
	flights *flight.Group
	// slots limits how many zips are repacked concurrently for clients. Background repacking by Run
	// does not count.
	slots    *fairshare.Pool
	expected chan module.Version // the versions passed to Expect; read by Run
	// failures remembers why a zip was not repacked, keyed by the original's digest. Entries expire
	// after retryAfter, except for ErrUnchanged.
	failures lru.Cache[artifact.Digest, error]
	results  *prometheus.CounterVec
	running  atomic.Int32 // number of zips currently being repacked
}

// New returns a Cache that reuses any repacked zips already in c.Dir. The caller must call Close.
func New(c Config) *Cache {
	if c.Writable == nil {
		c.Writable = func() error { return nil }
	}

	cache := &Cache{
		config:   c,
		files:    openDirectory(c.Settings),
		flights:  flight.NewGroup(flight.Limits{ClientWait: clientWait, MaxQueue: maxFlights}),
		slots:    fairshare.New(max(2, runtime.GOMAXPROCS(0)/2)),
		expected: make(chan module.Version, maxExpected),
		failures: lru.New[artifact.Digest, error](1 << 20),
	}
	if err := cache.files.listErr; err != nil {
		c.Log.Warn("/uncompressed sends the original zips, because its cache cannot be read", "err", err)
	}

	var set metric.Set
	cache.results = set.CounterVec("modmirror_uncompressed_zips_total",
		"Zips served below /uncompressed, by result.", "result")
	for _, result := range []string{"cached", "repacked", "unchanged", "fallback", "damaged"} {
		cache.results.WithLabelValues(result)
	}
	set.GaugeFunc("modmirror_uncompressed_bytes",
		"Bytes of repacked zips on disk, at most --uncompressed-size.",
		func() float64 { return float64(cache.Bytes()) })
	set.MustRegister(c.Metrics)
	return cache
}

// Zip is an open repacked zip. The caller must close File.
type Zip struct {
	File *os.File
	Size int64
	ETag string // a quoted strong ETag, different from the original zip's
}

// Open returns the repacked form of a published zip, given the original's digest. After an error
// the caller can serve the original zip instead, unless the error matches [artifact.ErrDamaged].
func (c *Cache) Open(ctx context.Context, mv module.Version, original artifact.Digest) (Zip, error) {
	z, err := c.files.open(original)
	if err == nil {
		c.count("cached")
		return z, nil
	}
	if errors.Is(err, errBadChecksum) {
		c.count("damaged")
		c.config.Log.Warn("a repacked zip was damaged on disk and will be rebuilt", "digest", original, "err", err)
	}

	err = c.repackOnce(ctx, mv, original, c.slots)
	if err == nil {
		z, err = c.files.open(original)
	}
	if errors.Is(err, ErrUnchanged) {
		c.count("unchanged")
	} else if err != nil {
		c.count("fallback")
	}
	return z, err
}

func (c *Cache) count(result string) { c.results.WithLabelValues(result).Inc() }

// repackOnce repacks a zip. Concurrent calls for the same zip share the work.
func (c *Cache) repackOnce(ctx context.Context, mv module.Version, original artifact.Digest,
	slots fairshare.Taker) error {
	if err, failed := c.failures.Get(original); failed {
		return err
	}
	if c.config.Limit == 0 {
		return errNoSpace
	}

	job := c.flights.Job(original.String(), repackTimeout, slots)
	_, _, err := flight.Do(ctx, job, func(ctx context.Context) (any, error) {
		if c.files.has(original) { // another call has just finished repacking it
			return nil, nil
		}

		err := c.repack(ctx, mv, original)
		switch {
		case err == nil:
			c.count("repacked")
		case errors.Is(err, ErrUnchanged):
			const noCost, noExpiry = 0, 0
			c.failures.Put(original, err, noCost, noExpiry)
		case !errors.Is(err, errNoSpace) && ctx.Err() == nil:
			c.failures.Put(original, err, int64(len(err.Error())), retryAfter)
			c.config.Log.Warn("a zip cannot be repacked", "digest", original, "retry", retryAfter, "err", err)
		}
		return nil, err
	})
	return err
}

func (c *Cache) repack(ctx context.Context, mv module.Version, original artifact.Digest) error {
	c.running.Add(1)
	defer c.running.Add(-1)

	if err := c.config.Writable(); err != nil {
		return fmt.Errorf("%w: %v", errNoSpace, err)
	}
	man, err := c.config.Manifest(ctx, mv)
	if err != nil {
		return err
	}
	if man.Zip.Digest != original {
		return errors.New("the zip was evicted meanwhile")
	}

	f, err := c.config.OpenZip(ctx, man)
	if err != nil {
		return err
	}
	if f == nil {
		return errNoSpace
	}
	defer f.Close()

	release, err := artifact.ReserveZip(ctx, f, man.Zip.Size)
	if err != nil {
		return cmp.Or(context.Cause(ctx), damagedError(err))
	}
	defer release()

	p, err := newPlan(f, man.Zip.Size)
	if err != nil {
		return err
	}

	name := fileName{versionHash: versionKey(mv), original: original}
	return c.files.add(name, p.size, func(w io.Writer) (uint32, error) {
		sum := crc32.New(castagnoli)
		h1, err := p.write(ctx, io.MultiWriter(w, sum))
		if err == nil && h1 != man.ZipSum {
			err = damagedError(fmt.Errorf("its files have the sum %s, and the record has %s", h1, man.ZipSum))
		}
		return sum.Sum32(), err
	})
}

// Expect queues the zip of mv for background repacking, because a client is likely to request it
// soon. If the queue is full, Expect does nothing rather than block.
func (c *Cache) Expect(mv module.Version) {
	select {
	case c.expected <- mv:
	default:
	}
}

// Run repacks the zips queued by [Cache.Expect] one at a time, and frees disk space when needed,
// until ctx is done.
func (c *Cache) Run(ctx context.Context) {
	var g sync.WaitGroup
	defer g.Wait()
	g.Go(func() {
		for task.Sleep(ctx, trimEvery) {
			c.files.trim()
		}
	})

	slot := make(task.Semaphore, 1)
	for {
		select {
		case <-ctx.Done():
			return
		case mv := <-c.expected:
			c.repackExpected(ctx, mv, slot)
		}
	}
}

// repackExpected repacks the zip of mv if the original is on this node's disk. It ignores errors,
// which are handled when a client requests the zip.
func (c *Cache) repackExpected(ctx context.Context, mv module.Version, slots fairshare.Taker) {
	man, err := c.config.Manifest(ctx, mv)
	if err != nil || man.Zip.IsZero() {
		return
	}
	if !c.files.has(man.Zip.Digest) && c.config.IsLocal(man.Zip) {
		_ = c.repackOnce(ctx, mv, man.Zip.Digest, slots)
	}
}

// Erase deletes the repacked zips of removed versions. It returns the number of files that could
// not be deleted and may still contain such a version.
func (c *Cache) Erase(_ context.Context, removed []artifact.Removal) (left int, err error) {
	return c.files.erase(removed)
}

// IsIdle reports whether no zip is being repacked.
func (c *Cache) IsIdle() bool { return c.running.Load() == 0 }

// Bytes returns the size of all files, including the final size of unfinished ones.
func (c *Cache) Bytes() int64 { return c.files.usedBytes.Load() }

// Close cancels the running repackings, and waits for them. Cached zips can still be opened.
func (c *Cache) Close() {
	// Pass a canceled context, so that the flights are interrupted rather than left to finish.
	canceledCtx, cancel := context.WithCancel(context.Background())
	cancel()
	// A timeout is harmless, because incomplete files are deleted at the next startup.
	_ = c.flights.Close(canceledCtx, 2*time.Second)
}
