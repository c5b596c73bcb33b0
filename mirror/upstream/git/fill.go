package git

import (
	"context"
	"time"

	"modmirror/mirror/artifact"
)

// A "fill" prefetches the history of a private repository in the background, so that older versions
// and pseudo-versions can be served without another fetch. It is cancelled when a request needs to
// fetch a commit, or when it exceeds these limits.
const (
	maxFillTime  = time.Minute
	maxFillBytes = 512 << 20
	maxFills     = 3 // the maximum number of prefetch attempts per clone
)

func (r *repo) stopFill() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cancelFill != nil {
		r.cancelFill()
	}
}

// planFill schedules a prefetch of the history after [Config.FillAfter]. The caller must hold a
// reference to r (see repo.users).
func (r *repo) planFill(refs *refs) {
	s := r.clones
	if s.config.FillAfter == 0 || r.source.public != nil || !r.isShallow() {
		return
	}

	ctx, cancel := context.WithCancel(s.running)
	r.mu.Lock()
	if r.cancelFill != nil {
		r.cancelFill()
	}
	r.cancelFill = cancel
	r.mu.Unlock()

	s.mu.Lock()
	r.users++
	s.mu.Unlock()

	_ = s.start(func(context.Context) { // fails only during shutdown
		defer r.release()
		defer cancel()

		if !artifact.Sleep(ctx, s.config.FillAfter) {
			return
		}
		if s.filling.Acquire(ctx) {
			r.fill(ctx, refs)
			s.filling.Release()
		}
	})
}

func (r *repo) fill(ctx context.Context, refs *refs) {
	if !r.fetching.Acquire(ctx) {
		return
	}
	defer r.fetching.Release()

	if r.fills >= maxFills || !r.isShallow() {
		return
	}
	// Do not prefetch if versions were removed, since that could bring their content back to disk.
	if removed, err := r.removals(ctx, refs); err != nil || len(removed) > 0 {
		return
	}

	r.fills++
	ctx, cancel := context.WithTimeout(ctx, maxFillTime)
	defer cancel()
	err := r.runFetchLocked(ctx, refs, func(ctx context.Context) error { return r.ensureHistoryLocked(ctx, refs, fillLane) })
	if err != nil {
		r.clones.config.Log.Debug("the history of a repository was not fetched ahead", "repository", r.name, "err", err)
	}
}
