package resolve

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/fetch/health"
)

// request is the [requester] of a list or @latest.
func (p *pathCache) request(ctx context.Context, req artifact.Request, start time.Time, wait health.Patience) result {
	path := req.Module.Path
	if wait == health.Briefly { // a client that waits longer has already missed the cache
		if got, ok := p.cached(ctx, path, req.CachedOnly); ok {
			return got
		}
	}

	e, outcome, err := p.joinRefresh(ctx, req.Question(), start, wait)
	switch {
	case err == nil && e.failure != nil:
		return result{err: e.failure, last: p.asLast(ctx, path, e)}
	case err == nil && !p.Source(path).CanBeAsked:
		return result{answer: e.answer, outcome: artifact.OutcomeHit, err: e.notFoundErr}
	case err == nil:
		return result{answer: e.answer.As(e.staleness), outcome: outcome, err: e.notFoundErr}
	case !artifact.IsFailure(err), ctx.Err() != nil && wait == health.Briefly:
		return result{err: err}
	}

	if old := p.previous(context.WithoutCancel(ctx), path); old != nil {
		return result{err: err, last: p.asLast(ctx, path, old)}
	}
	return result{err: err, last: noLastResponse}
}

// previous returns the merged entry from memory or from the catalog, or nil.
func (p *pathCache) previous(ctx context.Context, path string) *entry {
	e, ok := p.memory.Get(path)
	if !ok {
		e, _ = p.fromCatalog(ctx, path)
	}
	return e
}

// lastRefresh returns the result of the refresh that began when a client got a stale answer. The
// client has been waiting since start.
func (p *pathCache) lastRefresh(ctx context.Context, q artifact.Question, start time.Time) (*entry, error) {
	path := q.Module.Path
	if e, ok := p.memory.Get(path); ok && (e.hasJustFailed() || e.isYounger(p.Source(path).ListTTL)) {
		return e, nil
	}

	e, _, err := p.joinRefresh(ctx, q, start, health.UntilConfirmed)
	return e, err
}

// refreshJob returns the job under which a refresh runs. Its timeout is the upstream timeout, plus
// 10s to look up a stale answer if the upstream fails.
func (p *pathCache) refreshJob(path string) flight.Job {
	return p.config.Flights.Job(p.key(path), p.Source(path).ListBudget+10*time.Second, p.refreshSlots())
}

// joinRefresh starts or joins a refresh for a client that has been waiting since start. If the
// client's patience ends, the refresh continues in the background.
func (p *pathCache) joinRefresh(ctx context.Context, q artifact.Question, start time.Time,
	wait health.Patience) (*entry, artifact.Outcome, error) {
	path := q.Module.Path
	job := p.refreshJob(path)
	job.Wait -= time.Since(start).Round(health.Poll)

	// Count from the start of a running refresh, so that a hanging one does not delay later clients.
	if began, ok := p.refreshing.Load(path); ok && began.(time.Time).Before(start) {
		start = began.(time.Time)
	}
	ctx, cancel := p.Health.WithPatience(ctx, path, start, wait)
	defer cancel()

	return flight.Do(ctx, job, func(detached context.Context) (*entry, error) {
		// Another refresh may have ended since the caller missed the cache.
		if e := p.fresh(path); e != nil {
			return e, nil
		}
		return p.refresh(detached, q)
	})
}

// fresh returns the cached response or 404 if it needs no refresh, and otherwise nil.
func (p *pathCache) fresh(path string) *entry {
	if err := p.Absent(p.key(path)); err != nil {
		return &entry{notFoundErr: err}
	}
	if e, ok := p.memory.Get(path); ok && !e.outdated && e.isYounger(p.Source(path).ListTTL) {
		return e
	}
	return nil
}

func (p *pathCache) refreshLater(path string) {
	q := artifact.Question{Op: p.op, Module: module.Version{Path: path}}
	flight.Start(p.refreshJob(path), func(ctx context.Context) (*entry, error) { return p.refresh(ctx, q) })
}

func (p *pathCache) refresh(ctx context.Context, q artifact.Question) (*entry, error) {
	path, began := q.Module.Path, time.Now()
	p.refreshing.Store(path, began)
	defer p.refreshing.CompareAndDelete(path, began)

	epoch := p.epoch(path).Load()
	privateEpoch := p.config.Private.Epoch()
	e, err := p.askOrFallBack(ctx, q)
	if err != nil {
		return nil, err
	}
	return p.install(ctx, path, e, epoch, privateEpoch)
}

// askOrFallBack returns the upstream's answer. If the upstream fails, it returns the previous
// answer, with that failure.
func (p *pathCache) askOrFallBack(ctx context.Context, q artifact.Question) (*entry, error) {
	path := q.Module.Path
	if !p.Source(path).CanBeAsked {
		return p.readOrNotFound(ctx, path, p.lookUp, artifact.ErrOffline)
	}

	// While the cluster's checksum database cannot add records, keep serving the stored answer.
	// Clients would otherwise select a newer version and then fail to verify it.
	if p.config.SumDBIsReadOnly(ctx) {
		if e, err := p.lookUp(ctx, path); err == nil && e.notFoundErr == nil && !e.validAt.IsZero() {
			return p.withFailure(*e, errReadOnly), nil
		}
	}

	asked := p.questionOf(p.op, module.Version{Path: path})
	start, budget := time.Now(), p.Source(path).ListBudget
	askCtx, cancel := stall.WithBudget(ctx, budget)
	e, err := p.askOwner(askCtx, q)
	err = retry.ExplainTimeout(askCtx, p.config.Log, "the source", err)
	cancel()

	if !artifact.IsFailure(err) {
		p.Health.EndStall(path)
	} else if time.Since(start) > p.config.StaleWait {
		p.Health.NoteStall(ctx, path)
	}

	if p.op == artifact.OpLatest { // the owner's commit may be late, or lack a quorum
		err = p.learnPlace(ctx, path, err)
	}
	if err == nil && p.op == artifact.OpList {
		if err := p.awaitFacts(ctx, path, e.versions); err != nil { // the next refresh sees them
			p.config.Log.Debug("a list may lack the latest commits", "module", path, "err", err)
		}
	}
	if err == nil {
		return e, nil
	}
	p.responses.noteNotFound(asked, err)

	if isPackage(err) && p.Source(path).HasFacts {
		p.unpublish(ctx, path)
		return &entry{notFoundErr: err, heldCount: upstreamOnly}, nil
	}

	// The upstream does not have the module. Any versions stored here remain listed.
	if artifact.IsDefinitelyAbsent(err) {
		p.unpublish(ctx, path)
		return p.readOrNotFound(ctx, path, p.fromHeld, err)
	}

	old := p.previous(ctx, path)
	failure := fmt.Errorf("%s %s: %w", path, p.name, err)
	if artifact.IsAbsent(err) && (old == nil || old.notFoundErr != nil) {
		return nil, failure // go get probes each prefix of a package path, and expects 404s
	}

	p.config.Log.Info("no newer response from upstream", "module", path, "class", p.name, "err", err)
	if old == nil {
		return nil, failure
	}
	return p.withFailure(*old, failure), nil
}

var errReadOnly = errors.New("the private checksum database cannot add records")

func (p *pathCache) withFailure(e entry, err error) *entry {
	e.failure, e.retryAt = err, time.Now().Add(RetryWait)
	if p.config.Retry.Window > 0 && retry.Of(err) != nil { // package retry already limits the requests
		e.retryAt = time.Now().Add(time.Second)
	}
	e.paused, _ = p.config.Retry.IsPaused(err)
	return &e
}

// unpublish removes the version list or @latest answer for path from the catalog, after the
// upstream responded with "not found". Otherwise the old answer would be served again during an
// outage.
func (p *pathCache) unpublish(ctx context.Context, path string) {
	known, err := p.Index.Listing(ctx, path)
	latestIsRemoved := p.op == artifact.OpLatest && !known.LatestAt.IsZero() && known.Latest == nil
	if err != nil || known.IsNoModule() || latestIsRemoved {
		return
	}
	// If this fails, it is retried the next time the upstream responds with "not found".
	p.noModules.publish(ctx, path, p.op)
}

// readOrNotFound calls read and marks the resulting entry as fresh. If read finds nothing, it
// returns a "not found" entry that wraps the given error.
func (p *pathCache) readOrNotFound(ctx context.Context, path string,
	read func(context.Context, string) (*entry, error), notFoundErr error) (*entry, error) {
	e, err := read(ctx, path)
	if artifact.IsAbsent(err) {
		e = &entry{notFoundErr: &CacheableError{fmt.Errorf("%s %s: %w", path, p.name, notFoundErr)}}
	} else if err != nil {
		return nil, err
	}

	e.validAt = time.Now()
	return e, nil
}

// answerPeer returns the upstream's answer for another node, using the cached answer if it is still
// fresh.
func (p *pathCache) answerPeer(ctx context.Context, path string) (*entry, error) {
	if e, ok := p.memory.Get(path); ok && e.isYounger(p.Source(path).ListTTL) {
		return e, nil
	}

	epoch, privateEpoch := p.epoch(path).Load(), p.config.Private.Epoch()
	e, err := p.shareRequest(ctx, artifact.Question{Op: p.op, Module: module.Version{Path: path}})
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", path, p.name, err)
	}
	_, err = p.install(ctx, path, e, epoch, privateEpoch)
	return e, err
}
