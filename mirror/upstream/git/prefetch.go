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

func (r *repo) mayPrefetch() bool { return r.clones.config.FillAfter > 0 && r.source.public == nil }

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
	if !r.mayPrefetch() || !r.isShallow() {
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

	if r.prefetches >= maxPrefetches || !r.isShallow() || r.hasRemovals(ctx, refs) {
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

// hasRemovals reports whether a prefetch could bring the content of a removed version back to disk.
func (r *repo) hasRemovals(ctx context.Context, refs *refs) bool {
	removed, err := r.removals(ctx, refs)
	return err != nil || len(removed) > 0
}

// fetchStreak counts the fetches of single commits that have followed each other closely.
type fetchStreak struct {
	count   int
	took    time.Duration // their total duration
	lastEnd time.Time

	failures int // the failed prefetches of all streaks
}

const (
	longStreak   = 6
	maxStreakGap = 10 * time.Second // leaves time for a listing of a slow host
)

func (s *fetchStreak) add(begin time.Time) {
	if begin.Sub(s.lastEnd) > maxStreakGap {
		s.count, s.took = 0, 0
	}
	s.count++
	s.took += time.Since(begin)
	s.lastEnd = time.Now()
}

// prefetchForStreak fetches the history for a build that needs one commit after another, and reports
// whether it has done so. The history may be huge, so it gets few attempts, and only as much time as
// those commits took. The caller holds r.fetching and r.cloneLock.
func (r *repo) prefetchForStreak(ctx context.Context, refs *refs) bool {
	isDue := r.streak.count == longStreak && time.Since(r.streak.lastEnd) < maxStreakGap
	if !isDue || r.streak.failures >= maxPrefetches || !r.mayPrefetch() || r.hasRemovals(ctx, refs) {
		return false
	}
	r.streak.count++

	ctx, cancel := context.WithTimeout(ctx, min(r.streak.took, maxPrefetchTime))
	defer cancel()
	err := r.ensureHistoryLocked(ctx, refs, prefetchLane)
	if err != nil {
		r.streak.failures++
		removeLeftovers(r.dir)
		r.clones.config.Log.Debug("the history of a repository was not prefetched", "repository", r.name, "err", err)
	}
	return err == nil
}
