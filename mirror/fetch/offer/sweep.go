package offer

import (
	"context"
	"math/rand/v2"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// The slow queue is in memory, and has a limited length. But the catalog shows which go.mod files are
// missing: it has each module's last list, and its stored versions. So a node searches it after a start,
// and after its queue was full.

// maxSweepWait limits the wait before a module whose source has failed is tried again.
const maxSweepWait = time.Hour

// StoreListed stores the missing go.mod files of the latest listed versions, at the pace of the slow
// queue. It returns when ctx ends.
func (f *Filter) StoreListed(ctx context.Context) {
	if f.config.Resolver.IsOffline() {
		return
	}

	failed, wait := f.sweep(ctx), latestRetryWait
	for {
		var again <-chan time.Time
		if len(failed) > 0 {
			again = time.After(wait)
		}

		select {
		case <-again:
			failed, wait = f.sweepModules(ctx, failed), min(2*wait, maxSweepWait)
		case <-f.latest.overflow:
			task.Sleep(ctx, latestRetryWait)
			failed, wait = f.sweep(ctx), latestRetryWait
		case <-ctx.Done():
			return
		}
	}
}

// sweep calls sweepModules for all modules.
func (f *Filter) sweep(ctx context.Context) (failed []string) {
	const pageSize = 1000

	for after := ""; ; {
		paths, err := f.config.Resolver.Index.Modules(ctx, "", after, pageSize)
		if err != nil && ctx.Err() == nil {
			f.config.Log.Info("cannot search for listed versions whose go.mod is missing", "err", err)
		}
		if len(paths) == 0 || ctx.Err() != nil {
			return failed
		}

		// In the same order, nodes that have started together would request the same files.
		after = paths[len(paths)-1]
		rand.Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
		failed = append(failed, f.sweepModules(ctx, paths)...)
	}
}

// sweepModules stores the missing go.mod files of some modules. It returns those that have met an outage,
// because a node may well start during one.
func (f *Filter) sweepModules(ctx context.Context, paths []string) (failed []string) {
	for _, path := range paths {
		for f.config.Blockage.Starved() != nil && task.Sleep(ctx, time.Second) {
		}
		if ctx.Err() != nil {
			break
		}
		if artifact.IsOutage(f.sweepModule(ctx, path)) {
			failed = append(failed, path)
		}
	}
	return failed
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
	return f.storeLatestInTurn(ctx, path, func(ctx context.Context) ([]string, error) { return offered(ctx, path) })
}
