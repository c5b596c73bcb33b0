package server

import (
	"cmp"
	"context"
	"math"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/upkeep"
)

// These constants limit the disk space that an edge uses for files other than module zips.
const (
	edgeOtherBytes      = 1e9  // this much is not counted towards --cache-size
	edgeQuarantineBytes = 64e6 // total size of files that failed verification
	edgeRepackedPart    = 4    // repacked zips get a quarter of --cache-size
)

// openCache limits the zips of an edge to --cache-size.
func (o *edgeFeature) openCache() (*upkeep.EdgeCache, error) {
	n := o.n
	n.store.LimitQuarantine(edgeQuarantineBytes)

	return upkeep.NewEdgeCache(upkeep.EdgeCacheConfig{
		Store:       n.store,
		Limit:       int64(n.config.Bucket.CacheSize),
		Other:       edgeOtherBytes,
		SetAsideDir: repackedDir,
		CheckSpace:  n.disk.Err,
		MayHold:     o.mayHold,
		Epoch:       o.rights.epoch.Load,
		Log:         n.log,
		Metrics:     n.metrics,
	})
}

// configureCache connects the cache to the mirror. The centre has all zips, so the syncer pulls none,
// and a dropped zip keeps its manifest.
func (o *edgeFeature) configureCache(c *mirror.Config) {
	n := o.n
	c.Room, c.Requested, c.Origin = o.cache, o.cache.Requested, o.centre
	c.ForgetZip = n.adopter.ForgetZip
	c.Placement = func(context.Context) (upkeep.Placement, error) {
		return upkeep.Placement{Elsewhere: math.MaxInt64}, nil
	}

	c.CheckSpace = func(need int64) error { return cmp.Or(o.cache.Err(), n.disk.Err(need)) }
	c.Garbage.TrashKeep = 0
	c.Uncompressed.Limit = o.repackedLimit()
	c.Uncompressed.Writable = func() error { return cmp.Or(n.checkWritable(), o.cache.SetAside(o.repackedLimit())) }
}

func (o *edgeFeature) repackedLimit() int64 {
	return int64(min(o.n.config.UncompressedSize, o.n.config.Bucket.CacheSize/edgeRepackedPart))
}

// mayHold reports whether the edge may keep a stored version. For a private module, the edge's
// token must be allowed to read both the module path and the repository that it came from.
func (o *edgeFeature) mayHold(mv module.Version) bool {
	if !o.n.isPrivate(mv.Path) {
		return true
	}

	guard := o.n.later.mirror.Load().Guard()
	return o.rights.mayHold(mv.Path) && guard.Shows(context.Background(), mv, o.rights.current.Load().mayRead)
}

// runCache runs the cache until the node is closed. The node must have rules.
func (o *edgeFeature) runCache(ctx context.Context) {
	if o.cache == nil {
		return
	}
	if o.n.later.mirror.Load().Repacked().Bytes() > 0 {
		_ = o.cache.SetAside(o.repackedLimit()) // it cannot fail before the first download
	}

	o.n.parts.start(ctx, o.cache.Run)
	o.n.parts.start(ctx, func(ctx context.Context) {
		for done := uint64(0); artifact.Sleep(ctx, 2*time.Second); {
			if epoch := o.rights.epoch.Load(); epoch != done && o.eraseRepacked(ctx) {
				done = epoch
			}
		}
	})
}

// eraseRepacked deletes the repacked zips that the edge may not hold, and reports whether all are gone.
func (o *edgeFeature) eraseRepacked(ctx context.Context) bool {
	repacked := o.n.later.mirror.Load().Repacked()
	// A repack that is still running may add a file after this pass, so the caller must try again.
	idle := repacked.IsIdle()
	if repacked.Bytes() == 0 {
		return idle
	}

	var beyond []artifact.Removal
	for z, err := range o.n.replica.Retention.Stored(ctx) {
		if err != nil {
			return false
		}
		if z.Private && !o.mayHold(z.Module) {
			beyond = append(beyond, artifact.Removal{Module: z.Module})
		}
	}

	left, err := repacked.Erase(ctx, beyond)
	return idle && left == 0 && err == nil
}
