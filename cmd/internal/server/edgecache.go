package server

import (
	"cmp"
	"context"
	"math"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/upkeep"
)

// These constants limit the disk space that an edge uses for files other than module zips.
const (
	// edgeOtherBytes is how much space such files may use before they count against --cache-size.
	edgeOtherBytes      = 1e9
	edgeQuarantineBytes = 64e6 // total size of files that failed verification
	// edgeRepackedDivisor limits the uncompressed copies of zips to a quarter of --cache-size.
	edgeRepackedDivisor = 4
)

// openCache creates the cache that keeps an edge's stored zips within --cache-size.
func (o *edgeFeature) openCache() (*upkeep.EdgeCache, error) {
	n := o.n
	n.store.LimitQuarantine(edgeQuarantineBytes)

	return upkeep.NewEdgeCache(upkeep.EdgeCacheConfig{
		Store:       n.store,
		Limit:       int64(n.config.Bucket.CacheSize),
		Other:       edgeOtherBytes,
		SetAsideDir: repackedDir,
		CheckSpace:  n.disk.Err,
		MayHold:     o.mayStore,
		Epoch:       o.rights.epoch.Load,
		Log:         n.log,
		Metrics:     n.metrics,
	})
}

// configureCache makes the mirror treat its zips as a cache. Any zip can be fetched from the centre
// again, so missing zips are not restored in the background, and evicting a zip leaves its manifest
// in the catalog.
func (o *edgeFeature) configureCache(c *mirror.Config) {
	n := o.n
	c.EdgeCache = o.cache
	c.Requested = o.cache.Requested
	c.Origin = o.centreURL
	c.ForgetZip = n.centreRules.ForgetZip
	c.Placement = func(context.Context) (upkeep.Placement, error) {
		return upkeep.Placement{Elsewhere: math.MaxInt64}, nil
	}

	c.CheckSpace = func(need int64) error { return cmp.Or(o.cache.Err(), n.disk.Err(need)) }
	c.Garbage.TrashKeep = 0
	c.Uncompressed.Limit = o.repackedLimit()
	c.Uncompressed.Writable = func() error { return cmp.Or(n.checkWritable(), o.cache.SetAside(o.repackedLimit())) }
}

// repackedLimit returns the number of bytes that uncompressed ("repacked") copies of zips may use.
func (o *edgeFeature) repackedLimit() int64 {
	return int64(min(o.n.config.UncompressedSize, o.n.config.Bucket.CacheSize/edgeRepackedDivisor))
}

// mayStore reports whether the edge may keep a stored version. For a private module, the edge's
// token must be allowed to read both the module path and the repository that it came from.
func (o *edgeFeature) mayStore(mv module.Version) bool {
	if !o.n.isPrivate(mv.Path) {
		return true
	}

	guard := o.n.later.mirror.Load().Guard()
	return o.rights.mayStore(mv.Path) && guard.Shows(context.Background(), mv, o.rights.current.Load().mayRead)
}

// runCache starts the cache's background work, which continues until the node is closed. The edge
// must already have the centre's rules.
func (o *edgeFeature) runCache(ctx context.Context) {
	if o.cache == nil {
		return
	}
	if o.n.later.mirror.Load().Repacked().Bytes() > 0 {
		// Reserve space for the uncompressed zips that are already on disk. This cannot fail,
		// because no download has started yet.
		_ = o.cache.SetAside(o.repackedLimit())
	}

	o.n.parts.start(ctx, o.cache.Run)
	o.n.parts.start(ctx, o.watchRights)
}

// watchRights calls [edgeFeature.eraseRepacked] whenever the set of private modules that the edge
// may store changes, and repeats the call until it succeeds. It runs until ctx is done.
func (o *edgeFeature) watchRights(ctx context.Context) {
	var handledEpoch uint64
	for task.Sleep(ctx, 2*time.Second) {
		epoch := o.rights.epoch.Load()
		if epoch != handledEpoch && o.eraseRepacked(ctx) {
			handledEpoch = epoch
		}
	}
}

// eraseRepacked deletes the uncompressed copies of private zips that the edge is no longer allowed
// to store. It reports whether all of them are gone.
func (o *edgeFeature) eraseRepacked(ctx context.Context) bool {
	repacked := o.n.later.mirror.Load().Repacked()
	// A repack that is still running may add a file after this pass, so the caller must try again.
	idle := repacked.IsIdle()
	if repacked.Bytes() == 0 {
		return idle
	}

	var forbidden []artifact.Removal
	for z, err := range o.n.replica.Retention.Stored(ctx) {
		if err != nil {
			return false
		}
		if z.Private && !o.mayStore(z.Module) {
			forbidden = append(forbidden, artifact.Removal{Module: z.Module})
		}
	}

	left, err := repacked.Erase(ctx, forbidden)
	return idle && left == 0 && err == nil
}
