package upkeep

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

// Origin is the storage from which a node can fetch an evicted zip again. A [ZipCache] chooses
// which zips to evict, and asks the Origin whether that is safe.
type Origin interface {
	// Has reports whether ref is the published zip of mv, and the origin is known to have it. It
	// must not use the network, and must not call [store.Store.Reserve], because eviction calls Has
	// while the blob is locked.
	Has(ctx context.Context, mv module.Version, ref artifact.Ref) bool
	// Ready returns nil if the origin can currently be relied on. It is called once per batch of
	// zips.
	Ready(ctx context.Context) error
	// Verify checks that the origin can deliver the zip right now. An error that matches
	// [artifact.ErrUnavailable] indicates an outage.
	Verify(ctx context.Context, mv module.Version, ref artifact.Ref) error
}

// ZipCacheConfig configures a [ZipCache]. All fields but Metrics are required.
type ZipCacheConfig struct {
	Store   *store.Store
	Limit   int64 // limit on the total size of this node's zips, in bytes
	Origin  Origin
	Log     *slog.Logger
	Metrics prometheus.Registerer
}

// ZipCache keeps the total size of a node's zips below a limit. It deletes the least recently used
// zips from this node's disk, after verifying that the [Origin] has an intact copy. The methods of
// a nil ZipCache do nothing.
type ZipCache struct {
	config ZipCacheConfig
	zips   *zipList
	// overReason explains why the last eviction could not get below the limit. It is nil if there
	// was no obstacle.
	overReason atomic.Pointer[string]
	dropped    prometheus.Counter
}

// CacheStatus is the state of a [ZipCache] or an [EdgeCache].
type CacheStatus struct {
	Limit int64 `json:"limit"` // bytes
	Bytes int64 `json:"bytes"`
	Zips  int   `json:"zips"`
	// Over explains why the cache is above its limit and cannot evict enough zips. It is empty
	// otherwise.
	Over string `json:"over,omitempty"`
	// Other is how many bytes of the limit are used by files other than zips. It is set only on an
	// edge.
	Other int64 `json:"other,omitzero"`
}

const (
	cachePass    = 2 * time.Second  // how often to check for zips to evict
	cacheRetry   = 20 * time.Second // retry delay after the origin was unavailable
	cacheRecheck = time.Minute      // retry delay for a zip that could not be evicted
	cacheRelist  = 10 * time.Minute // how often to rescan the store and save the last-used times
	cacheGrace   = 10 * time.Second // minimum time to keep a zip after it was stored or used
	// Eviction continues until 1/cacheSlack of the limit is free.
	cacheSlack             = 20
	maxConcurrentEvictions = 8 // maximum number of zips being evicted concurrently
)

// NewZipCache returns a ZipCache. It starts no goroutines.
func NewZipCache(config ZipCacheConfig) (*ZipCache, error) {
	c := &ZipCache{config: config, zips: newZipList(config.Store, config.Log)}
	var err error
	c.dropped, err = registerCache(config.Metrics, c.Status)
	return c, err
}

// registerCache registers the metrics of a cache, and returns the counter of evicted zips.
func registerCache(metrics prometheus.Registerer, status func() *CacheStatus) (prometheus.Counter, error) {
	var set metric.Set
	dropped := set.Counter("modmirror_cache_dropped_total", "Zips that this node has evicted from its cache.")

	state := metric.OnScrape(&set, func() (*CacheStatus, bool) { return status(), true })
	state.Gauge("modmirror_cache_limit_bytes", "The value of --cache-size.",
		func(s *CacheStatus) float64 { return float64(s.Limit) })
	state.Gauge("modmirror_cache_bytes", "Bytes of the zips on this node.",
		func(s *CacheStatus) float64 { return float64(s.Bytes) })
	state.Gauge("modmirror_cache_zips", "Zips on this node.",
		func(s *CacheStatus) float64 { return float64(s.Zips) })

	return dropped, set.Register(metrics)
}

// Requested marks the zip of mv as recently used.
func (c *ZipCache) Requested(mv module.Version) {
	if c != nil {
		c.zips.touch(mv)
	}
}

// Status returns the state of the cache. It returns nil if the receiver is nil.
func (c *ZipCache) Status() *CacheStatus {
	if c == nil {
		return nil
	}
	s := &CacheStatus{Limit: c.config.Limit}
	s.Zips, s.Bytes = c.zips.total()
	if why := c.overReason.Load(); why != nil && s.Bytes > s.Limit {
		s.Over = *why
	}
	return s
}

// Run evicts zips as needed until ctx is done. Call it once.
func (c *ZipCache) Run(ctx context.Context) {
	if c == nil {
		return
	}

	c.zips.rescan(ctx, c.zips.load())
	if ctx.Err() != nil {
		return // do not overwrite the saved list with an incomplete one
	}
	defer c.zips.save()

	listedAt := time.Now()
	wait := cachePass
	for task.Sleep(ctx, wait) {
		// Rescan the store periodically, because other parts of the node also delete blobs.
		if time.Since(listedAt) >= cacheRelist {
			c.zips.rescan(ctx, nil)
			c.zips.save()
			listedAt = time.Now()
		}
		c.zips.addArrived()
		wait = c.pass(ctx)
	}
}

// pass evicts the least recently used zips until the rest fit. It returns the delay until the next
// pass.
func (c *ZipCache) pass(ctx context.Context) (wait time.Duration) {
	if _, bytes := c.zips.total(); bytes <= c.config.Limit {
		c.overReason.Store(nil)
		return cachePass
	}

	start := time.Now()
	victims, unconfirmed := c.chooseVictims(ctx)
	wait = max(cachePass, scanPauseFactor*time.Since(start))

	kept, err := c.evictAll(ctx, victims)
	switch {
	case ctx.Err() != nil:
		return wait
	case err != nil:
		if c.overReason.Swap(&overOutage) != &overOutage {
			c.config.Log.Warn("the zips stay above --cache-size until the bucket can confirm them", "err", err)
		}
		return max(wait, cacheRetry)
	case unconfirmed+kept > 0:
		c.overReason.Store(&overUnconfirmed)
	default:
		c.overReason.Store(nil)
	}
	return wait
}

// The values of [CacheStatus.Over].
var (
	overOutage      = "the bucket cannot be checked"
	overUnconfirmed = "zips are not confirmed in the bucket"
)

// chooseVictims returns the zips to evict. If they do not free enough space, it also returns how
// many others had to be kept because the [Origin] is not known to have a copy of them.
func (c *ZipCache) chooseVictims(ctx context.Context) (victims []zipSnapshot, unconfirmed int) {
	limit := c.config.Limit
	all := c.zips.all()
	slices.SortFunc(all, func(a, b zipSnapshot) int { return cmp.Compare(a.usedAt, b.usedAt) })

	// Leave zips that are larger than the whole cache out of the total. Otherwise a single one
	// would cause all the others to be evicted.
	var total int64
	for _, z := range all {
		if z.ref.Size <= limit {
			total += z.ref.Size
		}
	}
	goal := limit
	if total > limit {
		goal -= limit / cacheSlack
	}

	now := time.Now()
	oversizedUnconfirmed := 0
	for _, z := range all {
		oversized := z.ref.Size > limit
		isRecent := now.Sub(time.Unix(0, z.usedAt)).Abs() < cacheGrace
		if isRecent || !oversized && total <= goal {
			continue // the zip was just used, or enough space is already being freed
		}

		switch {
		case !now.Before(z.retryAt) && c.config.Origin.Has(ctx, z.module, z.ref):
			victims = append(victims, z)
			if !oversized {
				total -= z.ref.Size
			}
		case oversized:
			oversizedUnconfirmed++
		default:
			unconfirmed++
		}
	}

	// If the regular-sized zips will fit, those that had to be skipped are no obstacle. An oversized
	// zip always is, because it exceeds the limit on its own.
	if total <= limit {
		unconfirmed = 0
	}
	return victims, unconfirmed + oversizedUnconfirmed
}

// evictAll evicts zips, and returns how many it kept because the origin has no intact copy. It
// stops as soon as the origin is unavailable.
func (c *ZipCache) evictAll(ctx context.Context, victims []zipSnapshot) (kept int, err error) {
	if len(victims) == 0 {
		return 0, nil
	}
	if err := c.config.Origin.Ready(ctx); err != nil {
		return 0, err
	}

	var unconfirmed atomic.Int64
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentEvictions)
	for _, z := range victims {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error {
			err := c.evict(ctx, z)
			if err != nil && ctx.Err() == nil {
				// Skip this zip for a while, so that its failures do not block the eviction of
				// others.
				z.retryAt = time.Now().Add(cacheRecheck)
			}
			if errors.Is(err, fs.ErrNotExist) || errors.Is(err, artifact.ErrVerification) {
				unconfirmed.Add(1)
				return nil
			}
			return err
		})
	}

	err = g.Wait()
	return int(unconfirmed.Load()), err
}

// evict deletes a zip after verifying the origin's copy, unless the zip is protected by
// [store.Store.Reserve] or has been used in the meantime.
func (c *ZipCache) evict(ctx context.Context, z zipSnapshot) error {
	if !c.config.Store.Has(z.ref) {
		c.zips.remove(z.cachedZip)
		return nil
	}
	if err := c.config.Origin.Verify(ctx, z.module, z.ref); err != nil {
		return err
	}

	// Erase does nothing if the zip is reserved. Postpone the next attempt in advance, so that the
	// next pass then picks a different zip.
	z.retryAt = time.Now().Add(cacheRecheck)
	evicted := false
	err := c.config.Store.Erase(z.ref.Digest, func() bool {
		if z.lastUsed.Load() != z.usedAt || !c.config.Origin.Has(ctx, z.module, z.ref) {
			return false
		}
		c.zips.remove(z.cachedZip) // if the deletion fails, the next rescan finds the zip again
		c.dropped.Inc()
		evicted = true
		return true
	})

	if evicted && err == nil {
		// If this zip replaced a damaged file, that file may still be in quarantine, and would now
		// appear to need repair again. Usually there is no such file, so the error is ignored.
		_ = c.config.Store.MarkUnneeded(z.ref.Digest)
	}
	return err
}
