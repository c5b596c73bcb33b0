package upkeep

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/store"
)

// Cache is storage outside the blob store that may contain removed versions, such as git clones.
type Cache interface {
	// Erase deletes the content of the removed versions, and returns how many copies remain. It is
	// called once a second with all removals, so it must remember which ones it has handled.
	Erase(ctx context.Context, removed []artifact.Removal) (left int, err error)
}

// Copies deletes the unreferenced copies of removed versions: in caches, and in every directory of
// the store. It reads all removals after each start, so a node that was down misses none. An
// [Eraser] runs it.
type Copies struct {
	Removals func(ctx context.Context) ([]artifact.Removal, error)
	Caches   []Cache

	// collector is used to search blobs/ for removed versions. It is set by NewEraser. If it is
	// nil, that search is skipped.
	collector *Collector
	left      atomic.Int64

	// The fields below are accessed only by the goroutine that calls [Copies.run].
	epoch   uint64
	removed []artifact.Removal
	due     time.Time // when to search the store next; zero means immediately
	strays  int       // number of copies that the last search failed to delete
	// swept is true once blobs/ has been searched and no unreferenced zip of a removed version is
	// left there.
	swept bool
}

// strayRetry is the retry delay after a search that could not delete every copy.
const strayRetry = 10 * time.Second

func (c *Copies) pending() int64 {
	if c == nil {
		return 0
	}
	return c.left.Load()
}

func (c *Copies) run(ctx context.Context, config CollectorConfig, drops Drops) {
	var logged time.Time
	for artifact.Sleep(ctx, eraseTick) {
		err := c.erase(ctx, config.Store, drops)
		if err != nil && ctx.Err() == nil && time.Since(logged) >= eraseRetry {
			logged = time.Now()
			config.Log.Warn("a copy of a removed version cannot be erased now", "err", err)
		}
	}
}

func (c *Copies) erase(ctx context.Context, s *store.Store, drops Drops) (err error) {
	if epoch := drops.Epoch(); epoch != c.epoch || c.due.IsZero() {
		removed, err := c.Removals(ctx)
		if err != nil {
			return err
		}
		// The epoch also changes when a zip is evicted. Search again only if the removals changed.
		if !slices.Equal(removed, c.removed) {
			c.due, c.swept = time.Time{}, false
		}
		c.epoch, c.removed = epoch, removed
	}

	if !time.Now().Before(c.due) {
		c.strays, err = c.eraseStrays(ctx, s, drops)
		if !c.swept && len(c.removed) > 0 && c.collector != nil {
			left, failed := c.collector.eraseUncommitted(ctx, drops)
			c.swept = left == 0 && failed == nil
			c.strays += left
			err = errors.Join(err, failed)
		}

		c.due = time.Now().Add(eraseAll)
		if c.strays > 0 || err != nil {
			c.due = time.Now().Add(strayRetry)
		}
	}

	left := c.strays
	for _, cache := range c.Caches {
		n, failed := cache.Erase(ctx, c.removed)
		left += n
		err = errors.Join(err, failed)
	}
	c.left.Store(int64(left))
	return err
}

func (c *Copies) eraseStrays(ctx context.Context, s *store.Store, drops Drops) (left int, err error) {
	if len(c.removed) == 0 {
		return 0, nil
	}

	versions, digests := map[module.Version]bool{}, map[artifact.Digest]bool{}
	for _, r := range c.removed {
		versions[names.Key(r.Module)] = true
	}
	for z, err := range drops.Dropped(ctx) {
		if err != nil {
			return 0, err
		}
		if z.Removed {
			digests[z.Ref.Digest] = true
		}
	}

	return s.EraseStrays(ctx, func(d artifact.Digest, mv module.Version) bool {
		return digests[d] || versions[names.Key(mv)]
	}, func() bool { return drops.Epoch() == c.epoch })
}
