package resolve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
)

func queryKey(mv module.Version) string { return "query " + mv.Path + "@" + mv.Version }

// Query returns the .info file of the version that a branch, a commit or a version prefix resolves
// to. It fails if the source does; see [Resolver.QueryOrRepeat].
func (r *Resolver) Query(ctx context.Context, mv module.Version, cachedOnly bool) (*Answer, artifact.Outcome, error) {
	if r.Source(mv.Path).IsCatalog {
		a, err := r.queryUploads(ctx, mv)
		return a, artifact.OutcomeHit, err
	}

	e, err := r.cachedQuery(mv)
	switch {
	case e != nil:
		return e.answer, artifact.OutcomeHit, nil
	case cachedOnly:
		return nil, 0, artifact.NotExist("%s: not stored", mv)
	case !r.Source(mv.Path).CanBeAsked:
		return nil, 0, fmt.Errorf("%s: %w", mv, artifact.ErrOffline)
	case err != nil:
		r.responses.noteCacheHit(r.questionOf(artifact.OpQuery, mv))
		return nil, 0, err
	}

	job := r.config.Flights.Job(queryKey(mv), r.Source(mv.Path).QueryBudget, r.refreshSlots())
	e, outcome, err := flight.Do(ctx, job, func(ctx context.Context) (*entry, error) {
		asked := r.questionOf(artifact.OpQuery, mv)
		e, err := r.askOwner(ctx, artifact.Question{Op: artifact.OpQuery, Module: mv})
		return e, r.noteQuery(ctx, asked, e, err)
	})
	if err != nil {
		return nil, 0, err
	}
	return e.answer.As(e.staleness), outcome, nil
}

// cachedQuery returns the cached info or 404 of a query, or neither.
func (r *Resolver) cachedQuery(mv module.Version) (*entry, error) {
	if e, ok := r.queries.Get(queryKey(mv)); ok {
		return e, nil
	}
	return nil, r.Absent(queryKey(mv))
}

// noteQuery keeps the result of a query for an outage. It returns the error for the client.
func (r *Resolver) noteQuery(ctx context.Context, asked question, e *entry, err error) error {
	mv := asked.module
	if !artifact.IsFailure(err) {
		r.Health.EndStall(mv.Path)
	}
	if !isDown(err) {
		r.branches.failing.Delete(mv)
	}
	if errors.Is(err, artifact.ErrWithheld) && !r.Source(mv.Path).IsPublic {
		r.forgetBranch(ctx, asked)
	}
	if err != nil {
		r.responses.noteNotFound(asked, err)
		return err
	}

	last, _ := r.responses.last(ctx, asked.op, mv)
	response := artifact.Response{At: e.validAt, Body: e.answer.Body}

	// Another mirror's last response has an unknown age. It can show a move, but confirms nothing.
	if e.staleness.IsFromOutage() && isBranch(mv, response.Body) {
		known := infoIn(last.Body)
		got := infoIn(response.Body)
		if semver.Compare(got.Version, known.Version) < 0 {
			return artifact.MayHaveMoved(fmt.Errorf("%s: the upstream has only an outdated commit of this branch: %w",
				mv, artifact.ErrUnavailable))
		}
		response.At = cmp.Or(last.At, time.Now().Add(-2*maxBranchAge))
	}

	// An exact version needs no response, except to replace its 404.
	if !artifact.IsCanonical(mv) || last.IsNotFound() {
		r.responses.note(asked, response)
		r.responses.reconsider(mv.Path)
	}
	return nil
}

func (r *Resolver) queryUpstream(ctx context.Context, mv module.Version) (*entry, error) {
	privateEpoch := r.config.Private.Epoch()
	reply, err := r.send(ctx, artifact.Question{Op: artifact.OpQuery, Module: mv})
	if err != nil {
		return nil, r.NoteAbsent(queryKey(mv), mv.Path, fmt.Errorf("%s: %w", mv, err))
	}

	e := newEntry(artifact.OpQuery, reply)
	e.validAt = time.Now()                        // QueryTTL allows for the git source's own cache
	if privateEpoch == r.config.Private.Epoch() { // otherwise the module may have another source now
		r.putQuery(mv, e)
	}
	return e, nil
}

func (r *Resolver) putQuery(mv module.Version, e *entry) {
	left := r.Source(mv.Path).QueryTTL - time.Since(e.validAt)
	if left > 0 && e.staleness == artifact.Fresh {
		r.queries.Put(queryKey(mv), e, e.cost(), left)
	}
}
