package resolve

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/fetch/health"
)

// result is what one request to a source gave. After an error, it has the last response.
type result struct {
	answer  *Answer
	outcome artifact.Outcome
	err     error
	last    lastResponse
}

// requester starts or joins a request to a source, for a client that has been waiting since start.
type requester func(ctx context.Context, start time.Time, p health.Patience) result

// Filter adapts an answer for a client that has been waiting since start. If it also returns a
// transient error, the client gets that answer only when the retry window ends.
type Filter func(ctx context.Context, a *Answer, start time.Time) (*Answer, error)

// await is the one loop in which lists and queries wait. It carries out the verdicts of [decide].
func (r *Resolver) await(ctx context.Context, req artifact.Request, request requester, filter Filter) (got result) {
	left, isLimited := stall.TimeLeft(ctx)
	lacksTime := isLimited && left < r.config.Retry.Window
	s := situation{windowOver: lacksTime || !r.Source(req.Module.Path).CanBeAsked}

	var v verdict
	var since time.Time // when the client began to wait for the source

	_ = r.config.Retry.Do(ctx, func(ctx context.Context) error { // got has the error
		start := time.Now()
		if v != tryAgain { // a wait for the filter's obstacle does not count against the source
			since = start
		}

		for v = waitLonger; v == waitLonger; s.waited = s.wait {
			if s.waited == health.WholeWindow {
				start = time.Now()
			}
			got = request(ctx, start, s.waited)
			s.fault, s.running, s.rule = r.faultOf(req.Module.Path, got.err), flight.IsWaitError(got.err), got.last.rule
			if lacksTime && s.wait != health.ToTheEnd { // the caller needs time to use the last response
				s.wait = min(s.wait, health.WhileUp)
			}
			v = decide(s)
		}

		if v == tryAgain {
			return r.markForRetry(req.Module, got, since)
		}
		s.waited = health.Briefly
		return r.conclude(ctx, req, &got, v, filter, since)
	})

	if v == tryAgain {
		s.windowOver = true
		_ = r.conclude(ctx, req, &got, decide(s), filter, since) // no time is left for the filter
	}
	return got
}

// conclude turns a result into the client's response. It returns the error of the filter, if any.
func (r *Resolver) conclude(ctx context.Context, req artifact.Request, got *result, v verdict, filter Filter,
	start time.Time) (obstacle error) {
	if v == serveLast {
		r.noteRepeated(req, *got)
		got.answer, got.outcome, got.err = got.last.answer, artifact.OutcomeStale, got.last.notFound
	}
	if got.err != nil || filter == nil {
		return nil
	}

	got.answer, obstacle = filter(ctx, got.answer, start)
	if got.answer.Staleness == artifact.Reduced {
		got.outcome = artifact.OutcomeStale
	}
	return obstacle
}

// noteRepeated records that a client gets the last response in place of a failure.
func (r *Resolver) noteRepeated(req artifact.Request, got result) {
	switch {
	case req.Module.Version == "":
		r.staleAnswers.WithLabelValues(r.cacheOf(req.Op).name).Inc()
	case got.last.rule == forBranch:
		r.config.Log.Warn("serving a stale branch, because its source is down",
			"module", req.Module.String(), "confirmed", got.last.branch.At.UTC(), "err", got.err)
		fallthrough
	case got.last.wait >= health.WholeWindow:
		r.staleAnswers.WithLabelValues("query").Inc()
	case !req.CachedOnly && (got.last.answer != nil || flight.IsWaitError(got.err)):
		r.failedInfos.Put(req.Module.String(), true, 0, RetryWait) // spare the next clients the wait
	}
}

// faultOf classifies the result of a request for a module.
func (r *Resolver) faultOf(path string, err error) fault {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, artifact.ErrMayHaveMoved), artifact.IsFailure(err) && errors.Is(err, artifact.ErrMalformed):
		return rejecting
	case errors.Is(err, context.DeadlineExceeded) && retry.Of(err) == nil && r.Health.MayWork(path):
		return slow
	case errors.Is(err, flight.ErrBusy) && r.Health.IsUp(path):
		return busy
	case errors.Is(err, flight.ErrBusy) && r.Health.MayWork(path):
		return rejecting
	case artifact.IsFailure(err), !r.Source(path).CanBeAsked:
		return down
	case isDown(err):
		return searchFailed
	case artifact.SearchFailed(err):
		return doubtful404
	case errors.Is(err, artifact.ErrPolicy):
		return refused
	}
	return final
}

// isDown reports whether err means that the source gave no usable response.
func isDown(err error) bool {
	isLastWord := errors.Is(err, artifact.ErrFirewalled) || errors.Is(err, artifact.ErrStaleNotFound)
	return artifact.IsFailure(err) || artifact.SearchFailed(err) && !isLastWord
}

// markForRetry marks failures such as a missing mount as transient. Package git does not, but an
// older version is worse than a wait. The first seconds give a probe time to date the outage.
func (r *Resolver) markForRetry(mv module.Version, got result, start time.Time) error {
	path, err := mv.Path, got.err

	// Neither a proxy's failed search nor a long Retry-After shows that the fault will last.
	if got.last.rule == forBranch && (artifact.IsAbsent(err) || retry.In(err) >= r.config.Retry.Window) {
		if artifact.IsAbsent(err) {
			start = r.branches.noteFailedSearch(mv, start)
		}
		if f := retry.Of(err); f != nil {
			start = cmp.Or(f.Since, start)
		}
		return r.Health.MarkOutage(path, retry.MarkSince(artifact.ErrUnavailable, start))
	}

	isUnmarked := retry.Of(err) == nil && errors.Is(err, artifact.ErrUnavailable) && !errors.Is(err, flight.ErrBusy)
	if !isUnmarked || !r.Source(path).HasUnmarkedFaults {
		return err
	}
	return r.Health.MarkOutage(path, retry.MarkSince(err, start.Add(r.config.StaleWait-r.config.Retry.Window)))
}

// IsAvailable reports whether new versions of a module can be fetched. Call it after List or Latest
// has answered req. If that answer was stale, staleSince is when the client began to wait for it,
// and otherwise zero. fetch must download an artifact of a version that is not held.
func (r *Resolver) IsAvailable(ctx context.Context, req artifact.Request, staleSince time.Time,
	fetch func(context.Context, artifact.Kind) error) bool {
	path := req.Module.Path
	if !staleSince.IsZero() {
		e, err := r.cacheOf(req.Op).lastRefresh(ctx, req.Question(), staleSince)
		if err != nil || e.failure != nil && !e.paused {
			return false
		}
		if e.paused { // one failure proves nothing, and its Retry-After forbids a second attempt
			r.Health.Suspect(path)
		}
	}

	return r.Health.CanDownload(ctx, path, fetch)
}
