package git

import (
	"context"
	"sync"
	"time"

	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// Git writes a pack to the clone while it arrives, over every protocol and also within one large
// object. So the growth of the clone is the progress of a fetch. Keep-alives are none.

// countGrowth returns a function that records the growth of the clone during the fetch of ctx.
func (r *repo) countGrowth(ctx context.Context) func(bytes int64) {
	counter := stall.NewCounter(stall.Cloning)
	return func(bytes int64) {
		if progress, ok := counter.Add(bytes); ok {
			r.progress.Store(&progress)
			stall.Report(ctx, progress)
		}
	}
}

// relayProgress reports the progress of the clone's fetches to ctx, until stop is called.
func (r *repo) relayProgress(ctx context.Context) (stop func()) {
	began := time.Now()
	return reportEverySecond(ctx, func() *stall.Progress {
		if progress := r.progress.Load(); progress != nil && progress.At.After(began) {
			return progress
		}
		return nil
	})
}

// reportEverySecond reports each result of latest that is not nil to ctx, until stop is called.
func reportEverySecond(ctx context.Context, latest func() *stall.Progress) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)

	var g sync.WaitGroup
	g.Go(func() {
		for task.Sleep(ctx, stall.ReportEvery) {
			if progress := latest(); progress != nil {
				stall.Report(ctx, *progress)
			}
		}
	})
	return func() { cancel(); g.Wait() }
}
