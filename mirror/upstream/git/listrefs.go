package git

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

// refsSince returns the branches and tags, and when they were listed. It uses the cached listing if
// that is newer than the given time.
func (r *repo) refsSince(ctx context.Context, since time.Time) (*refs, time.Time, error) {
	if refs, at, err := r.cachedListing(since); !at.IsZero() {
		return refs, at, err
	}

	arrived := time.Now()
	gaveUp := func() error { return fmt.Errorf("%s: %w: %w", r.name, context.Cause(ctx), artifact.ErrUnavailable) }

	// Each spelling needs its own listing. However many wait, they delay the usual one by one turn.
	if usual := r.firstURL.Load(); usual != nil && *usual != r.url {
		if !r.otherSpelling.Acquire(ctx) {
			return nil, time.Time{}, gaveUp()
		}
		defer r.otherSpelling.Release()
	}

	// Let one caller list the refs, so that concurrent callers can use its result, or its failure.
	if !r.listing.Acquire(ctx) {
		return nil, time.Time{}, gaveUp()
	}
	defer r.listing.Release()

	if refs, at, err := r.cachedListing(since); !at.IsZero() {
		return refs, at, err
	}
	if r.listErr != nil && r.listErrAt.After(arrived) {
		return nil, time.Time{}, r.listErr
	}
	if !r.awaitListing(ctx) {
		return nil, time.Time{}, gaveUp()
	}

	begin := time.Now()
	r.listErr = nil
	out, err := r.listRefsWithRetry(ctx)
	if err != nil {
		r.logIfDenied(err)
		if artifact.IsAbsent(err) {
			r.mu.Lock()
			r.notFoundErr, r.notFoundAt = err, begin
			r.mu.Unlock()
		} else if ctx.Err() == nil {
			r.listErr, r.listErrAt = err, time.Now()
		}
		return nil, begin, err
	}
	defer out.done()

	return r.storeListing(out, begin), begin, nil
}

// cachedListing returns the cached refs or "no such repository" error, and the time of the listing
// that produced this result. A zero time means a cache miss. A listing is used only if it is newer
// than the since argument, the last notification of a push, and the last deletion of the clone by
// the [Eraser].
func (r *repo) cachedListing(since time.Time) (*refs, time.Time, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.usedAt = time.Now()

	// The go-import pages of several paths can name one URL. These paths share its listings.
	if l := r.lister; l != nil && l.url == r.url && l.source == r.source && l.listedAt.After(r.listedAt) {
		r.refs, r.listedAt, r.currentURL = l.refs, l.listedAt, l.currentURL
	}

	fresh := func(at time.Time) bool { return at.After(since) && at.After(r.erasedAt) && at.After(r.pushedAt) }
	switch {
	case r.notFoundErr != nil && fresh(r.notFoundAt):
		return nil, r.notFoundAt, r.notFoundErr
	case r.notFoundErr == nil && r.refs != nil && fresh(r.listedAt):
		return r.refs, r.listedAt, nil
	}
	return nil, time.Time{}, nil
}

// storeListing caches and returns the refs of a successful listing that started at begin. For a
// private repository, it also reports moved tags. The caller must hold r.listing.
func (r *repo) storeListing(out *refsWriter, begin time.Time) *refs {
	r.source.lastListedAt.Store(&begin)
	r.firstURL.CompareAndSwap(nil, new(r.url))
	r.mu.Lock()
	last, current := r.refs, r.latestRefs
	movedTo := ""
	if r.currentURL != r.url {
		movedTo = r.currentURL
	}
	r.mu.Unlock()

	// If the refs equal the clone's last listing, possibly made under another spelling of the URL,
	// reuse that listing. It has already been checked for moved tags and saved.
	isSame := current != nil && current.movedTo == movedTo &&
		maps.Equal(current.commits, out.commits) && maps.Equal(current.annotated, out.annotated)
	if !isSame {
		current = newRefs(out, movedTo)
		r.clones.cacheGrowth.Add(current.bytes)
		if r.source.public == nil {
			r.reportMoved(last, current)
		}
	}
	r.recheckMoves(current)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.refs, r.latestRefs = current, current
	r.listedAt = begin
	r.lister, r.listingTook = r, time.Since(begin)
	r.notFoundErr = nil
	r.missingSince = time.Time{}
	return current
}

// listRefsWithRetry lists the refs of the remote repository. On success, the caller must call the
// result's done method.
func (r *repo) listRefsWithRetry(ctx context.Context) (*refsWriter, error) {
	v := r.source.service(r.origin)
	if v.owesAttempt(r) {
		out, err := r.listRefsOnce(ctx)
		return out, v.health.Note(r.url, err)
	}
	return retry.Ask(ctx, v.health, r.url, r.listRefsOnce, (*refsWriter).done)
}

// listRefsOnce makes one attempt for [repo.listRefsWithRetry].
func (r *repo) listRefsOnce(ctx context.Context) (*refsWriter, error) {
	r.countListing()
	out := &refsWriter{meter: r.clones.inputs.refs.meter(ctx)}
	err := r.listRefs(ctx, out)
	if ctx.Err() == nil {
		r.source.noteListing(r, err)
	}

	if err != nil {
		out.done()
		return nil, err
	}
	return out, nil
}

// listRefs writes the output of "git ls-remote" to out. If the host redirects to another of its own
// URLs, listRefs saves that URL in r.currentURL and keeps using it until a listing fails.
func (r *repo) listRefs(ctx context.Context, out *refsWriter) (err error) {
	wasRedirected := r.urlInUse() != r.url // an earlier call followed a redirect

	const maxAttempts = 5
	for range maxAttempts {
		var used acceptance
		var unsettled error
		err = r.contactHost(ctx, refsLane, func(c call) error {
			used = acceptance{url: c.url, login: c.login}
			unsettled = r.source.unsettled(c.login)
			out.reset()
			c.memory = maxRefsProcess
			return r.runListing(ctx, out, c)
		})
		if err == nil {
			r.source.login.accepted.Store(&used)
		}
		if errors.Is(err, errOutputLimit) {
			return answeredError{fmt.Errorf("%s: its branches and tags exceed the limit of %d MiB, about 250,000: %w",
				r.name, maxRefsBytes>>20, artifact.ErrUnavailable)}
		}
		if !errors.As(err, new(*runError)) {
			return err
		}

		// If the target of an earlier redirect has failed, begin again at the original URL.
		retryURL := r.url
		if !wasRedirected {
			retryURL, err = r.diagnose(ctx, used.login, err)
			if unsettled != nil && artifact.IsAbsent(err) {
				return answeredError{unsettled}
			}
			if err != nil {
				return err
			}
		}
		wasRedirected = false

		r.mu.Lock()
		r.currentURL = retryURL
		r.mu.Unlock()
	}
	return fmt.Errorf("%s: too many redirects: %w", r.name, artifact.ErrUnavailable)
}
