package resolve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
)

// While a source is down, a list or query of any kind gets that source's last response, a 404
// included. Listings, manifests and [responses] hold them. A request without one fails.
//
// A short outage must not change a build. So a client first waits until the outage has lasted for
// the retry window. These responses do not wait:
//
//   - the info of a stored version or commit, which cannot change,
//   - the 404 of an info whose path only lies above or inside a stored module, and
//   - the list and @latest of a module proxy, which caches them itself.

// retryingUpstream is an Upstream that retries after an isolated failure. Otherwise its callers
// would fall back on a stale answer, and the go command would silently select an older version.
type retryingUpstream struct {
	upstream Upstream
	retry    retry.Loop
}

func (b retryingUpstream) Versions(ctx context.Context, path string) ([]byte, error) {
	ask := func(ctx context.Context) ([]byte, error) { return b.upstream.Versions(ctx, path) }
	return retry.Briefly(ctx, b.retry, ask)
}

func (b retryingUpstream) Latest(ctx context.Context, path string) ([]byte, error) {
	ask := func(ctx context.Context) ([]byte, error) { return b.upstream.Latest(ctx, path) }
	return retry.Briefly(ctx, b.retry, ask)
}

func (b retryingUpstream) Query(ctx context.Context, path, query string) ([]byte, error) {
	ask := func(ctx context.Context) ([]byte, error) { return b.upstream.Query(ctx, path, query) }
	return retry.Briefly(ctx, b.retry, ask)
}

// isDown reports whether err means that the source gave no usable response.
func isDown(err error) bool {
	isLastWord := errors.Is(err, artifact.ErrFirewalled) || errors.Is(err, artifact.ErrStaleNotFound)
	return artifact.IsFailure(err) || artifact.SearchFailed(err) && !isLastWord
}

// isSourceDown is like isDown, but does not blame a working source if this node is too busy.
func (r *Resolver) isSourceDown(path string, err error) bool {
	return isDown(err) && (!errors.Is(err, flight.ErrBusy) || r.config.Health(path, 0).State != retry.Up)
}

// ListsWait reports whether the list and @latest of a module wait for the retry window.
func (r *Resolver) ListsWait(path string) bool {
	return r.config.Private.IsFirstHand(path) || r.config.Direct && !r.config.Private.IsServed(path)
}

// isFromOutage reports whether the source of a response is a mirror that has marked it as stale.
func isFromOutage(validAt time.Time) bool { return time.Since(validAt) >= artifact.StaleAge }

// outlast calls attempt after a failure, until the source responds or has been failing for the retry
// window. It returns the last error.
func (r *Resolver) outlast(ctx context.Context, path string, failure error, attempt func(context.Context) error) error {
	if end, ok := ctx.Deadline(); ok && time.Until(end) < r.config.Retry.Window {
		return failure // the caller needs its time to use the last response
	}

	// Package git does not retry for a missing mount, but an older version is worse than a wait.
	// The first seconds give a probe time to date the outage.
	loop := r.config.Retry
	undated := time.Now().Add(r.config.StaleWait - loop.Window)
	loop.Judge = func(err error) *retry.Fault {
		isUnmarked := retry.Of(err) == nil && errors.Is(err, artifact.ErrUnavailable) && !errors.Is(err, flight.ErrBusy)
		if isUnmarked && r.config.Private.IsFromGit(path) {
			err = r.MarkOutage(path, retry.MarkSince(err, undated))
		}
		return retry.Of(err)
	}

	// The failure counts as the first attempt, so a long outage causes no further request.
	skip := !flight.IsWaitError(failure)
	return loop.Do(ctx, func(ctx context.Context) error {
		if skip {
			skip = false
			return failure
		}
		return attempt(ctx)
	})
}

// MarkOutage marks err as transient if the source of a module is known to be failing.
func (r *Resolver) MarkOutage(path string, err error) error {
	if health := r.config.Health(path, 0); health.State != retry.Up {
		return retry.MarkSince(err, health.Since)
	}
	return err
}

// QueryOrRepeat answers a client's query. In an outage, it repeats the source's last response.
func (r *Resolver) QueryOrRepeat(ctx context.Context, req artifact.Request) (*Answer, artifact.Outcome, error) {
	var outcome artifact.Outcome
	a, last, err := WithFallback(ctx, r, req, func(ctx context.Context) (a *Answer, err error) {
		a, outcome, err = r.Query(ctx, req.Module, req.CachedOnly)
		return a, err
	})
	if last != nil {
		return last, artifact.OutcomeStale, nil
	}
	return a, outcome, err
}

// WithFallback calls ask, which must request the info for req, and returns its result. If the source
// is down, it returns the last response instead: either an info or a "not found" error.
func WithFallback[T any](ctx context.Context, r *Resolver, req artifact.Request,
	ask func(context.Context) (T, error)) (result T, last *Answer, err error) {
	mv, start := req.Module, time.Now()
	if _, failedRecently := r.failedInfos.Get(mv.String()); failedRecently {
		if f := r.fallback(ctx, mv, artifact.ErrSilent); f.wait < wholeWindow {
			return result, f.info, f.notFound
		}
	}

	totalWait := r.config.Flights.ClientWait
	totalCtx, stop := context.WithTimeoutCause(ctx, totalWait, &flight.WaitError{Wait: totalWait})
	defer stop()

	// After a brief wait, the last response decides how much longer the client waits.
	q := r.questionOf(artifact.OpQuery, mv)
	for p := briefly; ; {
		askCtx, cancel := r.withPatience(totalCtx, mv.Path, start, p)
		result, err = retry.Briefly(askCtx, r.config.Retry, ask)
		canWaitLonger := askCtx.Err() != nil && totalCtx.Err() == nil && artifact.IsFailure(err)
		cancel()
		if err == nil || ctx.Err() != nil {
			return result, nil, err
		}
		if req.Op != artifact.OpQuery && !req.CachedOnly { // Query records its own responses
			r.responses.noteNotFound(q, err)
		}

		f := r.fallback(ctx, mv, err)
		switch {
		case f.wait == wholeWindow && !r.staysDown(ctx, req, err):
			result, err = ask(totalCtx)
			return result, nil, err
		case f.wait == wholeWindow:
			r.staleAnswers.WithLabelValues("query").Inc()
		case canWaitLonger && p < f.wait:
			p = f.wait
			continue
		case f.wait == toTheEnd:
			return result, nil, err
		case !req.CachedOnly && (f.info != nil || canWaitLonger): // spare the next clients the wait
			r.failedInfos.Put(mv.String(), true, 0, RetryWait)
		}
		return result, f.info, f.notFound
	}
}

// staysDown waits for the source after a request for an info has failed. It reports whether the
// source is still down when the retry window ends.
func (r *Resolver) staysDown(ctx context.Context, req artifact.Request, failure error) bool {
	query := func(ctx context.Context) error {
		ctx, cancel := r.withPatience(ctx, req.Module.Path, time.Now(), wholeWindow)
		defer cancel()
		_, _, err := r.Query(ctx, req.Module, req.CachedOnly)
		return err
	}

	// A download also needs the checksum database, the disk and a quorum. Their faults are no 404.
	if req.Op != artifact.OpQuery && !flight.IsWaitError(failure) {
		failure = query(ctx)
	}
	return r.IsOffline() || r.isSourceDown(req.Module.Path, r.outlast(ctx, req.Module.Path, failure, query))
}

// lastResponse is the info or the 404 that a client gets in an outage.
type lastResponse struct {
	info     *Answer
	notFound error
	wait     patience // how long the client first waits for the source
}

var noLastResponse = lastResponse{wait: toTheEnd}

// fallback returns the response for a request for the info of mv that has failed with err. A version
// has an info if its go.mod and zip are both stored. If the source is down, one of them is enough.
func (r *Resolver) fallback(ctx context.Context, mv module.Version, err error) lastResponse {
	down := artifact.IsFailure(err) || artifact.SearchFailed(err) || r.IsOffline()
	man, manifestErr := r.Manifest(ctx, r.resolveLocally(ctx, mv))
	hasContent := !man.Mod.IsZero() || !man.Zip.IsZero()
	exists := manifestErr == nil && (man.IsHeld() || down && hasContent)
	// If this exact version has a published info, the request failed because that info is damaged.
	// Do not substitute a different one in that case.
	if exists && (man.Info.IsZero() || man.Module != mv) {
		return lastResponse{info: r.InfoOf(ctx, man.Module), wait: briefly}
	}
	if down {
		last := r.lastInfo(ctx, mv)
		if last.notFound != nil && artifact.SearchFailed(err) { // the new 404 has the better reason
			return noLastResponse
		}
		return last
	}

	// The mirror's credentials may have expired, so a refusal must not stop a package search.
	if errors.Is(err, artifact.ErrPolicy) && r.dirs.isOnSearchPath(ctx, mv) {
		if last := r.lastInfo(ctx, mv); last.notFound != nil {
			return lastResponse{notFound: last.notFound, wait: briefly}
		}
	}
	return noLastResponse
}

// lastInfo returns the source's last response to a query, or for an unpublished version.
//
// A 404 needs the source's word even if the path is a plain directory in a stored zip. The zip of
// hashicorp/consul@v1.1.0 contains api/ without a go.mod, yet consul/api@v1.1.0 exists.
func (r *Resolver) lastInfo(ctx context.Context, mv module.Version) lastResponse {
	man, err := r.Manifest(ctx, mv)
	isPublished := !man.Info.IsZero() || !man.Mod.IsZero() || !man.Zip.IsZero()
	if err != nil || isPublished {
		return noLastResponse
	}
	if info := r.LastQuery(ctx, mv); info != nil {
		return lastResponse{info: info, wait: wholeWindow}
	}

	l, err := r.Index.Listing(ctx, mv.Path)
	last, ok := r.responses.last(ctx, artifact.OpQuery, mv)
	hasAppeared := slices.Contains(l.Versions, mv.Version) || ok && !last.IsNotFound()
	if hasAppeared || err != nil && !artifact.IsAbsent(err) {
		return noLastResponse
	}

	list, _ := r.responses.last(ctx, artifact.OpList, module.Version{Path: mv.Path})
	lacksList := isNoModule(l) || l.Listed.IsZero() && list.IsNotFound()
	if !ok {
		last = artifact.Response{At: cmp.Or(l.Listed, list.At), Codes: list.Codes}
	}

	switch {
	case lacksList && r.dirs.isOnSearchPath(ctx, mv):
		return lastResponse{notFound: r.repeatNotFound(mv, last), wait: whileUp}
	case ok && !r.TakesUploads(mv.Path):
		return lastResponse{notFound: r.repeatNotFound(mv, last), wait: wholeWindow}
	}
	return noLastResponse
}

// LastQuery returns the last info to which the source resolved a query. It returns nil if there is
// none, or if no file of that version is stored.
func (r *Resolver) LastQuery(ctx context.Context, mv module.Version) *Answer {
	last, _ := r.responses.last(ctx, artifact.OpQuery, mv)
	if r.countStored(ctx, mv.Path, last.Body) == 0 {
		return nil
	}
	return NewAnswer(last.Body).asStale()
}

// resolveStored is like [Catalog.resolveLocally], but also knows the last version of a branch.
func (r *Resolver) resolveStored(ctx context.Context, mv module.Version) module.Version {
	mv = r.resolveLocally(ctx, mv)
	if last := r.LastQuery(ctx, mv); last != nil {
		info, _ := artifact.ParseInfo(last.Body) // LastQuery has parsed it
		mv.Version = info.Version
	}
	return mv
}

// repeatNotFound returns the error that repeats a 404. The version is empty for a list or @latest.
func (r *Resolver) repeatNotFound(mv module.Version, last artifact.Response) error {
	missing := "version"
	if mv.Version == "" {
		missing = "module"
	}

	text := fmt.Sprintf("%s: the source had no such %s when it was last queried (recorded at %s)",
		mv, missing, last.At.UTC().Format(time.RFC3339))
	err := artifact.Absence{Text: text, Codes: last.Codes}
	if r.IsOffline() {
		return &CacheableError{err}
	}
	return fmt.Errorf("%w; %w", err, artifact.ErrStaleNotFound)
}

// WithGoMod returns the versions of a module whose go.mod is stored. They also have an info in an
// outage; see [Resolver.fallback]. After an error of the catalog, versions may be missing.
func (c Catalog) WithGoMod(ctx context.Context, path string) (versions []string) {
	published, _ := c.Index.Versions(ctx, path)
	for _, v := range published {
		if man, err := c.Manifest(ctx, module.Version{Path: path, Version: v}); err == nil && !man.Mod.IsZero() {
			versions = append(versions, v)
		}
	}
	return versions
}
