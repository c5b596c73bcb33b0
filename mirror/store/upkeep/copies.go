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
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

// Cache is storage outside the blob store that may contain removed versions, such as git clones.
type Cache interface {
	// Erase deletes the content of the removed versions, and returns how many copies remain. It is
	// called once a second with all removals, so it must remember which ones it has handled.
	Erase(ctx context.Context, removed []artifact.Removal) (left int, err error)
}

// Copies deletes the remaining copies of versions that an operator has removed. The catalog does
// not list these copies, so Copies searches the caches and every directory of the store. It reads
// all removals after each start, so a node that was down misses none. An [Eraser] runs it.
type Copies struct {
	Removals func(ctx context.Context) ([]artifact.Removal, error)
	Caches   []Cache

	// collector is used to search blobs/ for removed versions. It is set by NewEraser. If it is
	// nil, that search is skipped.
	collector *Collector
	left      atomic.Int64 // number of copies that the last call to erase could not delete

	// The fields below are accessed only by the goroutine that calls [Copies.run].
	epoch       uint64 // the value of Drops.Epoch when the removals were last read
	removed     []artifact.Removal
	nextSearch  time.Time // when to search the store next; zero means immediately
	leftInStore int       // number of copies that the last search failed to delete
	// blobsClean is true once blobs/ has been searched and no unreferenced zip of a removed version
	// is left there.
	blobsClean bool
}

// strayRetry is how soon the store is searched again if some copy of a removed version could not be
// deleted.
const strayRetry = 10 * time.Second

func (c *Copies) run(ctx context.Context, config CollectorConfig, drops Drops) {
	var logged time.Time
	for task.Sleep(ctx, eraseTick) {
		err := c.erase(ctx, config.Store, drops)
		if err != nil && ctx.Err() == nil && time.Since(logged) >= eraseRetry {
			logged = time.Now()
			config.Log.Warn("a copy of a removed version cannot be erased now", "err", err)
		}
	}
}

// erase deletes the leftover copies of removed versions from c.Caches. Once c.nextSearch has
// passed, it also searches the blob store for such copies and deletes them.
func (c *Copies) erase(ctx context.Context, s *store.Store, drops Drops) error {
	if err := c.reloadRemovals(ctx, drops); err != nil {
		return err
	}

	var err error
	if !time.Now().Before(c.nextSearch) {
		err = c.searchStore(ctx, s, drops)
	}

	left := c.leftInStore
	for _, cache := range c.Caches {
		n, cacheErr := cache.Erase(ctx, c.removed)
		left += n
		err = errors.Join(err, cacheErr)
	}
	c.left.Store(int64(left))
	return err
}

// reloadRemovals reads the list of removed versions if it may have changed. If it has, a new search
// of the store becomes due immediately.
func (c *Copies) reloadRemovals(ctx context.Context, drops Drops) error {
	epoch := drops.Epoch()
	if epoch == c.epoch && !c.nextSearch.IsZero() {
		return nil
	}
	removed, err := c.Removals(ctx)
	if err != nil {
		return err
	}

	// The epoch also changes when a zip is evicted. Search again only if the removals changed.
	if !slices.Equal(removed, c.removed) {
		c.nextSearch = time.Time{}
		c.blobsClean = false
	}
	c.epoch = epoch
	c.removed = removed
	return nil
}

// searchStore finds and deletes the leftover copies of removed versions in the blob store, and
// schedules the next search.
func (c *Copies) searchStore(ctx context.Context, s *store.Store, drops Drops) error {
	var err error
	c.leftInStore, err = c.eraseStrays(ctx, s, drops)
	if !c.blobsClean && len(c.removed) > 0 && c.collector != nil {
		left, blobsErr := c.collector.eraseUncommitted(ctx, drops)
		c.blobsClean = left == 0 && blobsErr == nil
		c.leftInStore += left
		err = errors.Join(err, blobsErr)
	}

	c.nextSearch = time.Now().Add(fullScanInterval)
	if c.leftInStore > 0 || err != nil {
		c.nextSearch = time.Now().Add(strayRetry)
	}
	return err
}

// eraseStrays deletes the copies of removed versions from the store's quarantine, its trash, and
// its unproven/ directory (unverified blobs left by an older release). It returns how many copies
// it could not delete.
func (c *Copies) eraseStrays(ctx context.Context, s *store.Store, drops Drops) (left int, err error) {
	if len(c.removed) == 0 {
		return 0, nil
	}

	versions := map[module.Version]bool{}
	for _, r := range c.removed {
		versions[names.Key(r.Module)] = true
	}
	digests, err := removedZipDigests(ctx, drops)
	if err != nil {
		return 0, err
	}

	mustErase := func(d artifact.Digest, mv module.Version) bool {
		return digests[d] || versions[names.Key(mv)]
	}
	epochUnchanged := func() bool { return drops.Epoch() == c.epoch }
	return s.EraseStrays(ctx, mustErase, epochUnchanged)
}

// removedZipDigests returns the digests of the published zips that an operator has removed.
func removedZipDigests(ctx context.Context, drops Drops) (map[artifact.Digest]bool, error) {
	digests := map[artifact.Digest]bool{}
	for z, err := range drops.Dropped(ctx) {
		if err != nil {
			return nil, err
		}
		if z.Removed {
			digests[z.Ref.Digest] = true
		}
	}
	return digests, nil
}
