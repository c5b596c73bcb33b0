package upkeep

import (
	"context"
	"errors"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/store"
)

// A zip that was fetched without a quorum is on disk, but no manifest refers to it. If an operator
// removes its version, the catalog therefore has no zip to mark for deletion. The [Eraser] searches
// for such zips after each removal and at startup. The [Collector] finds those that arrive later.

// eraseUncommitted deletes the unreferenced zips of removed versions, and returns how many remain.
func (c *Collector) eraseUncommitted(ctx context.Context, drops Drops) (left int, err error) {
	// Skip the zips that the catalog has marked for deletion. [Eraser.erase] deletes and counts
	// those.
	dropped, err := removedZipDigests(ctx, drops)
	if err != nil {
		return 0, err
	}

	p := &pass{collector: c}
	p.referenced, err = readRefFilter(ctx, c.config.Names, p.pause)
	if err != nil {
		return 0, err
	}

	for shard := 0; shard < store.Shards && ctx.Err() == nil; shard++ {
		all, listErr := c.config.Store.ShardDigests(byte(shard))
		err = errors.Join(err, listErr)

		for _, d := range all {
			if p.referenced.has(d) || dropped[d] || !p.isRemoved(ctx, d) {
				continue
			}
			if err := p.settle(ctx); err != nil {
				return left + 1, err
			}

			gone, eraseErr := p.eraseRemoved(ctx, d)
			if !gone {
				left++
				err = errors.Join(err, eraseErr)
			}
		}
	}
	return left, errors.Join(err, ctx.Err())
}

// isRemoved reports whether the blob d is the zip of a removed version.
func (p *pass) isRemoved(ctx context.Context, d artifact.Digest) bool {
	if p.collector.removals == nil {
		return false
	}

	removed, _ := p.collector.removals(ctx) // Copies.run reads the same list and logs any error
	if len(removed) == 0 {
		return false
	}

	key := names.Key(p.collector.config.Store.VersionOf(d))
	return slices.ContainsFunc(removed, func(r artifact.Removal) bool { return names.Key(r.Module) == key })
}

// eraseRemoved deletes a zip if it is still unreferenced and its version is still removed. A blob
// that this node has acknowledged is normally kept for 24 hours, in case it is yet to be published.
// That is not needed here, because the catalog refuses to publish the zip of a removed version. The
// caller must have brought the catalog up to date with [pass.settle].
func (p *pass) eraseRemoved(ctx context.Context, d artifact.Digest) (gone bool, err error) {
	s := p.collector.config.Store
	err = s.Erase(d, func() bool { return p.stillUnreferenced(ctx, d) && p.isRemoved(ctx, d) })
	return s.BlobSize(d) == 0, err
}
