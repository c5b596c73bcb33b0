package git

import (
	"context"
	"time"

	"modmirror/mirror/base/task"
)

// The history of a private repository is prefetched in the background, so that older versions and
// pseudo-versions can be served without another fetch. A prefetch is cancelled when a request needs
// to fetch a commit, or when the prefetch exceeds these limits.
const (
	maxPrefetchTime  = time.Minute
	maxPrefetchBytes = 512 << 20
	maxPrefetches    = 3 // the maximum number of prefetch attempts per clone
)

func (r *repo) stopPrefetch() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cancelPrefetch != nil {
		r.cancelPrefetch()
	}
}

// schedulePrefetch schedules a prefetch of the history after [Config.FillAfter]. The caller must
// hold a reference to r (see repo.users).
func (r *repo) schedulePrefetch(refs *refs) {
	s := r.clones
	if s.config.FillAfter == 0 || r.source.public != nil || !r.isShallow() {
		return
	}

	ctx, cancel := context.WithCancel(s.running)
	r.mu.Lock()
	if r.cancelPrefetch != nil {
		r.cancelPrefetch()
	}
	r.cancelPrefetch = cancel
	r.mu.Unlock()

	s.mu.Lock()
	r.users++
	s.mu.Unlock()

	_ = s.start(func(context.Context) { // fails only during shutdown
		defer r.release()
		defer cancel()

		if !task.Sleep(ctx, s.config.FillAfter) {
			return
		}
		if s.prefetching.Acquire(ctx) {
			r.prefetch(ctx, refs)
			s.prefetching.Release()
		}
	})
}

func (r *repo) prefetch(ctx context.Context, refs *refs) {
	if !r.fetching.Acquire(ctx) {
		return
	}
	defer r.fetching.Release()

	if r.prefetches >= maxPrefetches || !r.isShallow() {
		return
	}
	// Do not prefetch if versions were removed, since that could bring their content back to disk.
	if removed, err := r.removals(ctx, refs); err != nil || len(removed) > 0 {
		return
	}

	r.prefetches++
	ctx, cancel := context.WithTimeout(ctx, maxPrefetchTime)
	defer cancel()
	fetch := func(ctx context.Context) error { return r.ensureHistoryLocked(ctx, refs, prefetchLane) }
	if err := r.runFetchLocked(ctx, refs, fetch); err != nil {
		r.clones.config.Log.Debug("the history of a repository was not prefetched", "repository", r.name, "err", err)
	}
}
