package offer

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// Reader checks the permissions of the client that has sent a request. A [guard.AccessError] denies it.
type Reader interface {
	// MayReadRepository checks the repository from which an @latest comes, and returns its alias. For a
	// list, info is nil.
	MayReadRepository(ctx context.Context, req artifact.Request, info *resolve.Answer) (guard.Alias, error)
	// MayReadParent checks the repository in which the requested path is only a package. notFound is
	// the source's 404 that says so.
	MayReadParent(ctx context.Context, req artifact.Request, notFound error) error
	// Version returns a stored version, if the client may read it.
	Version(ctx context.Context, mv module.Version) (guard.Version, error)
}

// Request is a client's request for a list or @latest.
type Request struct {
	artifact.Request
	Reader     Reader // may be nil for a public module
	WantsNotes bool   // see [artifact.NotesHeader]
}

// Response is the list or @latest that a client gets.
type Response struct {
	Answer    *resolve.Answer
	Outcome   artifact.Outcome
	Staleness artifact.Staleness
}

// Versions answers a request for a list or @latest. It owns all waits: first for the source, and then
// for the end of an outage that would hide versions.
func (f *Filter) Versions(ctx context.Context, req Request) (Response, error) {
	wait := f.config.Resolver.NewWait(ctx, req.Request)

	var s *selection
	// The first commits after an election can still fail. So a request that has met a blockage keeps
	// its retry window, even if the blockage ends.
	var blockedSince time.Time

	wait.Run(ctx, func(ctx context.Context) (obstacle error) {
		s.close()
		s = f.begin(ctx, req, &wait)
		return s.markForRetry(ctx, &blockedSince)
	})
	defer s.close()

	if s.obstacle != nil {
		s.view.Outage.HasWaited = true
		s.choose(ctx)
	}
	return s.response()
}

// begin takes the result of one attempt to ask the source, and chooses the versions. It stops early if
// the client should wait for an obstacle.
func (f *Filter) begin(ctx context.Context, req Request, wait *resolve.Wait) *selection {
	want := choose.List
	if req.Op == artifact.OpLatest {
		want = choose.Latest
	}
	client := choose.Client{
		CachedOnly: req.CachedOnly, OnlyZips: req.OnlyHeld, OnlyRecorded: req.OnlyRecorded, WantsNotes: req.WantsNotes,
	}
	s := f.newSelection(want, req.Module.Path, client)
	s.req, s.start = req, wait.Since()

	s.whole, s.outcome, s.err = wait.Result()
	if modfacts.PlaceOf(s.err) == modfacts.PackageElsewhere {
		s.err = s.setAccess(guard.Alias{}, cmp.Or(req.Reader.MayReadParent(ctx, req.Request, s.err), s.err))
	} else if s.err == nil {
		s.setSource(s.whole)
		s.noteOutage(ctx)
	}

	if s.err == nil {
		s.choose(ctx)
	}
	return s
}

// noteOutage adds the signs of an outage to the view, unless the request depends on no source.
func (s *selection) noteOutage(ctx context.Context) {
	path, source := s.view.Path, s.view.Source
	if s.req.CachedOnly || !source.CanBeAsked {
		return
	}
	if s.view.Want == choose.Latest && source.HasHead && !s.req.Tagged {
		s.setSource(s.config.Resolver.Head(ctx, path, s.whole, s.start))
	}

	o := &s.outage
	o.InDoubt = s.whole.Staleness.IsUnconfirmed() || s.config.Resolver.Health.MayBeUnavailable(path)
	o.HasOwnSumDB = s.config.OwnSumDB != nil && s.config.OwnSumDB.GOSUMDB(ctx) != ""
	if o.HasOwnSumDB || !s.config.Fetcher.ServesUncommitted(path) {
		o.CommitErr = s.config.Blockage.Starved()
	}
	s.view.Outage = o
}

// markForRetry returns the obstacle as a transient error if the client should wait for its end. That is
// so if the source works and the cluster is the obstacle, and for a source whose lists wait.
func (s *selection) markForRetry(ctx context.Context, blockedSince *time.Time) error {
	if s.obstacle == nil || s.hasLocalFault() {
		return nil
	}

	*blockedSince = cmp.Or(s.config.Blockage.Since(), *blockedSince)
	inCluster := !blockedSince.IsZero() || errors.Is(s.obstacle, artifact.ErrNoQuorum)
	switch {
	case s.whole.Staleness.IsUnconfirmed() && !(inCluster && s.canDownload(ctx, noDownload)):
		return nil // the wait for the source is over
	case !blockedSince.IsZero():
		return retry.MarkSince(s.obstacle, *blockedSince)
	case inCluster:
		return s.obstacle
	case s.view.Source.ListsWait:
		return s.config.Resolver.Health.MarkOutage(s.view.Path, s.obstacle)
	}
	return nil
}

// response returns the result of a finished selection.
func (s *selection) response() (Response, error) {
	r := Response{Outcome: s.outcome}
	if s.source != nil {
		r.Staleness = s.source.Staleness
	}
	if s.isReduced {
		r.Outcome, r.Staleness = artifact.OutcomeStale, artifact.Reduced
	}
	if s.err != nil {
		return r, s.err
	}

	r.Answer = cmp.Or(s.result.answer, s.source)
	return r, nil
}

// lastOffered returns the allowed versions of the last list or @latest, or none if there is no such
// response. It does not use the network, and checks only the rules for the module's own path.
func (f *Filter) lastOffered(ctx context.Context, op artifact.Op, path string) ([]string, error) {
	want := choose.List
	if op == artifact.OpLatest {
		want = choose.Latest
	}
	s := f.newSelection(want, path, choose.Client{CachedOnly: true})
	defer s.close()
	s.view.Access = new(choose.Access)

	req := artifact.Request{Op: op, Module: module.Version{Path: path}, CachedOnly: true}
	if s.whole, _, s.err = f.config.Resolver.ListOrLatest(ctx, req); s.err == nil {
		s.setSource(s.whole)
		s.choose(ctx)
	}

	switch {
	case artifact.IsAbsent(s.err) || s.result.Denial.Err != nil:
		return nil, nil
	case s.err != nil:
		return nil, s.err
	case op == artifact.OpLatest:
		return []string{s.result.Latest}, nil
	}
	return s.result.Versions, nil
}
