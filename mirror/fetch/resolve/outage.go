package resolve

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
)

// retrying is an Upstream that retries after an isolated failure. Otherwise its callers would fall
// back on a stale answer, and the go command would silently select an older version.
type retrying struct {
	upstream Upstream
	retry    retry.Loop
}

func (b retrying) Versions(ctx context.Context, path string) ([]byte, error) {
	ask := func(ctx context.Context) ([]byte, error) { return b.upstream.Versions(ctx, path) }
	return retry.Briefly(ctx, b.retry, ask)
}

func (b retrying) Latest(ctx context.Context, path string) ([]byte, error) {
	ask := func(ctx context.Context) ([]byte, error) { return b.upstream.Latest(ctx, path) }
	return retry.Briefly(ctx, b.retry, ask)
}

func (b retrying) Query(ctx context.Context, path, query string) ([]byte, error) {
	ask := func(ctx context.Context) ([]byte, error) { return b.upstream.Query(ctx, path, query) }
	return retry.Briefly(ctx, b.retry, ask)
}

// Pushed passes the event on to an upstream that caches the refs of repositories.
func (b retrying) Pushed(root string) {
	if cached, ok := b.upstream.(interface{ Pushed(root string) }); ok {
		cached.Pushed(root)
	}
}

// WithFallback calls ask, which must request the info for req, and returns its result. If the
// upstream does not respond within [Settings.StaleWait], it returns the catalog's answer if there
// is one: either a fallback info or a "not found" error. For the next RetryWait, it answers from
// the catalog without calling ask.
func WithFallback[T any](ctx context.Context, r *Resolver, req artifact.Request,
	ask func(context.Context) (T, error)) (out T, fallback *Answer, err error) {
	mv, start := req.Module, time.Now()
	if _, silent := r.silent.Get(mv.String()); silent {
		if fallback, err := r.fallback(ctx, mv, artifact.ErrSilent); fallback != nil || artifact.IsAbsent(err) {
			return out, fallback, err
		}
	}

	// The first attempt has a short timeout. If it expires and the catalog has no fallback, a
	// second attempt waits for the remaining time.
	total := r.config.Flights.ClientWait
	first := min(r.config.StaleWait, total)
	for _, wait := range []time.Duration{first, total} {
		timeout := &flight.WaitError{Wait: wait}
		asking, cancel := context.WithTimeoutCause(ctx, wait-time.Since(start), timeout)
		out, err = retry.Briefly(asking, r.config.Retry, ask)
		cancel()
		if err == nil || ctx.Err() != nil {
			return out, nil, err
		}

		fallback, ownErr := r.fallback(ctx, mv, err)
		again := errors.Is(err, timeout) && wait == first
		wasAbsent := artifact.IsAbsent(ownErr) && !artifact.IsAbsent(err)
		isOnlySlow := again && r.hasAnswered(start)
		if fallback != nil || wasAbsent && !isOnlySlow {
			if !req.CachedOnly { // a cached-only request says nothing about the upstream
				r.silent.Put(mv.String(), true, 0, RetryWait)
			}
			return out, fallback, ownErr
		}

		if !again {
			break
		}
	}

	if isCertain(err) && !req.CachedOnly && !r.IsOffline() {
		r.noModules.add(mv)
	}
	return out, nil, err
}

// NoteAnswer must be called with the result of each request to the upstream or to an owner.
func (r *Resolver) NoteAnswer(err error) {
	if !artifact.IsFailure(err) {
		r.answered.Store(new(time.Now()))
	}
}

// hasAnswered reports whether the upstream has answered any request since start, which means that
// it is slow rather than down. An upstream can take several seconds to fetch a new module, and
// falling back on an old "no such module" would then be wrong.
func (r *Resolver) hasAnswered(start time.Time) bool {
	last := r.answered.Load()
	return last != nil && last.After(start)
}

// fallback answers from the catalog after a request for the info of mv has failed with err. It
// returns an info if the version's go.mod and zip are both stored. If the upstream is down, either
// one is enough.
func (r *Resolver) fallback(ctx context.Context, mv module.Version, err error) (*Answer, error) {
	down := artifact.IsFailure(err) || r.IsOffline()
	man, merr := r.Manifest(ctx, r.resolveLocally(ctx, mv))
	hasContent := !man.Mod.IsZero() || !man.Zip.IsZero()
	exists := merr == nil && (man.IsHeld() || down && hasContent)
	// If this exact version has a published info, the request failed because that info is damaged.
	// Do not substitute a different one in that case.
	if exists && (man.Info.IsZero() || man.Module != mv) {
		return r.InfoOf(ctx, man.Module), nil
	}

	// An upstream that refuses requests counts as down: the mirror's credentials may have expired.
	if (down || errors.Is(err, artifact.ErrPolicy)) && r.isKnownAbsent(ctx, mv) {
		return nil, &CacheableError{artifact.NotExist("%s: the upstream had no such version when it was last asked", mv)}
	}
	return nil, err
}

// isKnownAbsent reports whether the upstream last said that mv does not exist, and a stored module
// needs that answer. Finding the path as a directory in a zip is not enough: the zip of
// hashicorp/consul@v1.1.0 contains api/ without a go.mod, yet consul/api@v1.1.0 exists.
func (r *Resolver) isKnownAbsent(ctx context.Context, mv module.Version) bool {
	man, err := r.Manifest(ctx, mv)
	isPublished := !man.Info.IsZero() || !man.Mod.IsZero() || !man.Zip.IsZero()
	if err != nil || isPublished {
		return false
	}

	l, err := r.Index.Listing(ctx, mv.Path)
	if err != nil && !artifact.IsAbsent(err) || slices.Contains(l.Versions, mv.Version) {
		return false
	}

	heard := r.noModules.has(mv) || r.noModules.has(module.Version{Path: mv.Path})
	return (heard || isNoModule(l)) && r.noModules.dirs.isAskedAbout(ctx, mv)
}

// IsDown reports whether a module's source is unreachable. Call it after List or Latest has
// returned a stale answer to req. It waits for the refresh to finish, for up to
// [Settings.StaleWait] measured from start.
func (r *Resolver) IsDown(ctx context.Context, req artifact.Request, start time.Time) bool {
	p, path := r.cacheOf(req.Op), req.Module.Path
	e, _ := p.memory.Get(path)
	failed := e != nil && !e.failed.IsZero()
	switch {
	case failed && e.hasJustFailed():
		return true
	case e != nil && !failed && time.Since(e.at) < r.config.ListTTL: // the refresh has ended meanwhile
		return false
	}

	start = p.waitingSince(path, start)
	e, _, err := p.refreshWithin(ctx, path, max(0, r.config.StaleWait-time.Since(start)))
	// The refresh is still running. If the upstream has answered other requests, it is only slow.
	// That does not apply to a private module, which comes from a different host.
	if flight.IsWaitError(err) {
		return failed || r.config.Private.IsServed(path) || !r.hasAnswered(start)
	}
	return err != nil || !e.failed.IsZero()
}

// IsPaused reports whether the refresh for req has failed only once, and was not retried because
// the source sent a Retry-After header.
func (r *Resolver) IsPaused(req artifact.Request) bool {
	e, _ := r.cacheOf(req.Op).memory.Get(req.Module.Path)
	return e != nil && !e.failed.IsZero() && e.paused
}
