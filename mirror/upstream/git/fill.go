package git

import (
	"context"
	"time"

	"modmirror/mirror/artifact"
)

// A fill fetches the history of a private repository in the background. Afterwards, older versions
// and pseudo-versions need no fetch. A fill yields to any request for a single commit, and gives
// up on a large history.
const (
	maxFillTime  = time.Minute
	maxFillBytes = 512 << 20
	maxFills     = 3 // attempts for one repository
)

func (r *repo) stopFill() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cancelFill != nil {
		r.cancelFill()
	}
}

// planFill starts a fill after Config.FillAfter. The caller must be counted in r.users.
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

	_ = s.start(func(context.Context) { // it fails only after Close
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
	// The history may contain the content of removed versions.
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
