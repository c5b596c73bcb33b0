package resolve

import (
	"cmp"
	"context"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/health"
)

// QueryOrRepeat answers a client's query. In an outage, it repeats the source's last response.
func (r *Resolver) QueryOrRepeat(ctx context.Context, req artifact.Request) (*Answer, artifact.Outcome, error) {
	got := r.awaitInfo(ctx, req, r.queryRequester(req))
	switch {
	case got.err == nil && got.outcome != artifact.OutcomeHit && isBranch(req.Module, got.answer.Body):
		r.branches.watch(req.Module)
	case got.err != nil && got.last.branch != nil:
		if _, moved := r.movedTag(ctx, req.Module, got.last.branch.Body); moved { // no pin gives its code
			return nil, got.outcome, artifact.MayHaveMoved(got.err)
		}
		got.err = r.branches.explain(ctx, req.Module, *got.last.branch, got.err)
	}
	return got.answer, got.outcome, got.err
}

// DownloadOrRepeat calls download, which must get the info of an exact version. In an outage, it
// returns a substitute or the source's last 404. If download succeeds, both results are nil.
func (r *Resolver) DownloadOrRepeat(ctx context.Context, req artifact.Request,
	download func(context.Context) error) (*Answer, error) {
	asked := r.questionOf(artifact.OpQuery, req.Module)
	request := r.infoRequester(req.Module, func(ctx context.Context) result {
		err := download(ctx)
		if !req.CachedOnly {
			r.responses.noteNotFound(asked, err)
		}
		return result{err: err}
	})

	got := r.awaitInfo(ctx, req, func(ctx context.Context, start time.Time, p health.Patience) result {
		if p != health.WholeWindow {
			got := request(ctx, start, p)
			if got.last.wait != health.WholeWindow || flight.IsWaitError(got.err) || !r.isReplaceable(req, got) {
				return got
			}
		}

		// A download also needs the checksum database, the disk and a quorum. Their faults are no
		// 404, so a query must show that the source is at fault.
		if got := r.queryRequester(req)(ctx, time.Now(), health.WholeWindow); r.isReplaceable(req, got) {
			return got
		}
		return result{err: download(ctx)}
	})
	return got.answer, got.err
}

func (r *Resolver) isReplaceable(req artifact.Request, got result) bool {
	return r.faultOf(req.Module.Path, got.err)&got.last.replaces != 0
}

// Head returns the info of HEAD, which is what @latest means when the go command uses git directly.
// The go command requests @latest only if no listed version is suitable. If HEAD is unknown in an
// outage, or lacks the module, Head returns tagged, the info of the highest tag. The client has been
// waiting since arrived.
func (r *Resolver) Head(ctx context.Context, path string, tagged *Answer, arrived time.Time) *Answer {
	req := artifact.Request{Op: artifact.OpQuery, Module: module.Version{Path: path, Version: "HEAD"}}

	// A primary mirror sends a commit for a module without tags, and also in place of refused tags. Only
	// its own @latest tells these apart.
	if r.Source(path).IsRelay && module.IsPseudoVersion(tagged.Latest) {
		req.Module.Version = modquery.LatestQuery
	}
	if tagged.Staleness.IsFromOutage() {
		return cmp.Or(r.responses.lastQuery(ctx, req.Module), tagged)
	}

	// The tag and the history can be two slow fetches. A deadline would shorten the retries too.
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	timeout := time.AfterFunc(r.config.Flights.ClientWait-time.Since(arrived), stop)
	defer timeout.Stop()

	// If the fallback is itself a recent commit, wait only briefly for a newer one.
	if module.IsPseudoVersion(tagged.Latest) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.config.StaleWait)
		defer cancel()
	}

	query := r.queryRequester(req)
	head := r.awaitInfo(ctx, req, func(ctx context.Context, start time.Time, p health.Patience) result {
		got := query(ctx, start, p)
		if got.last.answer != nil { // go install requests @latest even for a pinned commit
			got.last.rule = forQuery
		} else if got.last.rule == forNothing {
			got.last.rule = forHead
		}
		return got
	})
	return cmp.Or(head.answer, tagged)
}

// awaitInfo runs a [Wait], unless a client has just waited in vain for a response that cannot change.
func (r *Resolver) awaitInfo(ctx context.Context, req artifact.Request, request requester) result {
	if _, failedRecently := r.failedInfos.Get(req.Module.String()); failedRecently {
		if last := r.lookUpInfo(ctx, req.Module, artifact.ErrUnavailable); last.wait < health.WholeWindow {
			return result{answer: last.answer, outcome: artifact.OutcomeStale, err: last.notFound}
		}
	}

	w := r.NewWait(ctx, req)
	w.request = request
	w.Run(ctx, nil)
	return w.got
}

func (r *Resolver) queryRequester(req artifact.Request) requester {
	return r.infoRequester(req.Module, func(ctx context.Context) (got result) {
		got.answer, got.outcome, got.err = r.Query(ctx, req.Module, req.CachedOnly)
		return got
	})
}

// infoRequester adds the client's patience and the last response to a request for an info.
func (r *Resolver) infoRequester(mv module.Version, ask func(context.Context) result) requester {
	return func(ctx context.Context, start time.Time, p health.Patience) result {
		limit := r.config.Flights.ClientWait
		limitCtx, stop := context.WithDeadlineCause(ctx, start.Add(limit), &flight.WaitError{Wait: limit})
		defer stop()
		askCtx, cancel := r.Health.WithPatience(limitCtx, mv.Path, start, p)
		defer cancel()

		got, err := retry.Briefly(askCtx, r.config.Retry, func(ctx context.Context) (result, error) {
			got := ask(ctx)
			return got, got.err
		})
		if err == nil || ctx.Err() != nil {
			return got
		}

		if artifact.IsFailure(err) && limitCtx.Err() == nil {
			got.err = cmp.Or(context.Cause(askCtx), err)
		}
		got.last = r.lookUpInfo(ctx, mv, got.err)
		return got
	}
}
