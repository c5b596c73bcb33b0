package offer

import (
	"context"
	"time"

	"modmirror/mirror/base/task"
)

// The slow queue is in memory, and has a limited length. But the catalog shows which go.mod files are
// missing: it has each module's last list, and its stored versions. So a node searches it after a start,
// and after its queue was full.

// StoreListed stores the missing go.mod files of the latest listed versions, at the pace of the slow
// queue. It returns when ctx ends.
func (f *Filter) StoreListed(ctx context.Context) {
	if f.config.Resolver.IsOffline() {
		return
	}

	for {
		if err := f.sweep(ctx); err != nil && ctx.Err() == nil {
			f.config.Log.Info("cannot search for listed versions whose go.mod is missing", "err", err)
		}

		select {
		case <-f.latest.overflow:
		case <-ctx.Done():
			return
		}
		task.Sleep(ctx, latestRetryWait)
	}
}

func (f *Filter) sweep(ctx context.Context) error {
	const pageSize = 1000

	for after := ""; ; {
		paths, err := f.config.Resolver.Index.Modules(ctx, "", after, pageSize)
		if len(paths) == 0 {
			return err
		}

		for _, path := range paths {
			for f.config.Blockage.Starved() != nil && task.Sleep(ctx, time.Second) {
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := f.sweepModule(ctx, path); err != nil {
				return err
			}
		}
		after = paths[len(paths)-1]
	}
}

func (f *Filter) sweepModule(ctx context.Context, path string) error {
	// The resolver hides the listing of a private module that this node does not know as one.
	l, err := f.config.Resolver.Listing(ctx, path)
	if err != nil {
		return err
	}
	if len(l.Versions) == 0 && len(l.Latest) == 0 || !f.storesLatestOf(path) {
		return nil
	}

	offered := f.lastListed
	if f.config.Resolver.Source(path).TagsCanChange {
		if len(l.Versions) > 0 {
			return nil
		}
		offered = f.commitInPlaceOfTags
	}
	f.storeLatestInTurn(ctx, path, func(ctx context.Context) ([]string, error) { return offered(ctx, path) })
	return nil
}
