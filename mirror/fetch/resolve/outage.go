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

// Wait is the one loop in which lists and queries wait. It carries out the verdicts of [decide].
type Wait struct {
	resolver *Resolver
	req      artifact.Request
	request  requester // nil for a list or @latest

	situation situation
	lacksTime bool // the caller's deadline is earlier than the end of the retry window
	verdict   verdict
	since     time.Time
	got       result
}

// NewWait returns the wait for a list or @latest.
func (r *Resolver) NewWait(ctx context.Context, req artifact.Request) Wait {
	left, isLimited := stall.TimeLeft(ctx)
	w := Wait{resolver: r, req: req, lacksTime: isLimited && left < r.config.Retry.Window}
	w.situation.windowOver = w.lacksTime || !r.Source(req.Module.Path).CanBeAsked
	return w
}

// Run returns when the client has a [Wait.Result]. Unless use is nil, Run calls it with each such
// result. If use returns a transient error, the source is asked again within the same retry window.
func (w *Wait) Run(ctx context.Context, use func(context.Context) (obstacle error)) {
	conclude := func(ctx context.Context) error {
		if w.verdict == serveLast {
			w.resolver.noteRepeated(w.req, w.got)
			w.got.answer, w.got.outcome, w.got.err = w.got.last.answer, artifact.OutcomeStale, w.got.last.notFound
		}
		if use == nil {
			return nil
		}
		return use(ctx)
	}

	err := w.resolver.config.Retry.Do(ctx, func(ctx context.Context) error {
		if w.ask(ctx); w.verdict == tryAgain {
			return w.resolver.markForRetry(w.req.Module, w.got, w.since)
		}
		w.situation.waited = health.Briefly
		return conclude(ctx)
	})

	if w.verdict == tryAgain {
		w.situation.windowOver = true
		w.verdict = decide(w.situation)
		err = conclude(ctx)
	}
	if err != nil {
		w.resolver.config.Log.Debug("a client has waited for the whole retry window", "module", w.req.Module.Path, "err", err)
	}
}

// ask makes one attempt, and waits for it as long as the verdicts say.
func (w *Wait) ask(ctx context.Context) {
	r, s, start := w.resolver, &w.situation, time.Now()
	if w.verdict != tryAgain { // a wait for the caller's obstacle does not count against the source
		w.since = start
	}

	for w.verdict = waitLonger; w.verdict == waitLonger; s.waited = s.wait {
		if s.waited == health.WholeWindow {
			start = time.Now()
		}
		if w.request != nil {
			w.got = w.request(ctx, start, s.waited)
		} else {
			w.got = r.applyPlace(ctx, w.req, r.cacheOf(w.req.Op).request(ctx, w.req, start, s.waited))
		}

		s.fault, s.running, s.rule = r.faultOf(w.req.Module.Path, w.got.err), flight.IsWaitError(w.got.err), w.got.last.rule
		if w.lacksTime && s.wait != health.ToTheEnd { // the caller needs time to use the last response
			s.wait = min(s.wait, health.WhileUp)
		}
		w.verdict = decide(*s)
	}
}

// Result returns the source's response, its last one, or the failure.
func (w *Wait) Result() (*Answer, artifact.Outcome, error) {
	return w.got.answer, w.got.outcome, w.got.err
}

// Since returns when the client began to wait for the source.
func (w *Wait) Since() time.Time { return w.since }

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

// IsSingleNode reports whether the mirror has no other node. Otherwise a retry can outlast a fault of
// one machine, such as a full disk, because another node takes over its work.
func (r *Resolver) IsSingleNode() bool {
	return r.config.HasOtherNodes == nil || !r.config.HasOtherNodes()
}

// markForRetry marks failures such as a missing mount as transient. Package git does not, but an
// older version is worse than a wait. The first seconds give a probe time to date the outage.
func (r *Resolver) markForRetry(mv module.Version, got result, start time.Time) error {
	path, err := mv.Path, got.err
	if errors.Is(err, artifact.ErrLocal) && retry.Of(err) == nil && r.IsSingleNode() {
		return err
	}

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

// IsRefreshed waits for the refresh that began when a client got a stale list or @latest, and reports
// whether the source has responded. The client has been waiting since start.
func (r *Resolver) IsRefreshed(ctx context.Context, req artifact.Request, start time.Time) bool {
	e, err := r.cacheOf(req.Op).lastRefresh(ctx, req.Question(), start)
	if err != nil {
		return false
	}

	if e.paused { // one failure proves nothing, and its Retry-After forbids a second attempt
		r.Health.Suspect(req.Module.Path)
	}
	return e.failure == nil || e.paused
}
