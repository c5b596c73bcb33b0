package server

import (
	"context"
	"time"

	"golang.org/x/mod/module"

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
	n.storage.store.LimitQuarantine(edgeQuarantineBytes)

	return upkeep.NewEdgeCache(upkeep.EdgeCacheConfig{
		Store:       n.storage.store,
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

// hasCache reports whether this node is an edge that evicts zips. o may be nil.
func (o *edgeFeature) hasCache() bool { return o != nil && o.cache != nil }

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

	guard := o.n.modules.guard
	return o.rights.mayStore(mv.Path) && guard.Shows(context.Background(), mv, o.rights.current.Load().mayRead)
}

// runCache starts the cache's background work, which continues until the node is closed. The edge
// must already have the centre's rules.
func (o *edgeFeature) runCache(ctx context.Context) {
	if o.cache == nil {
		return
	}
	if o.n.modules.repacked.Bytes() > 0 {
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
	repacked := o.n.modules.repacked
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
