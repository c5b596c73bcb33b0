package mirror

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/remote/edge"
)

// Survey checks the stored versions of a module against the rules, and returns the results. It
// covers only versions that the client may read. Any lookups on other hosts stop at the deadline.
func (m *Mirror) Survey(r *http.Request, path string, deadline time.Time) (s guard.Survey, err error) {
	versions, err := Viewer{m}.Versions(r, path, false)
	if err != nil || len(versions) == 0 {
		return s, err
	}

	if s, err = m.guard.Survey(r.Context(), path, versions, deadline); err != nil {
		return s, err
	}

	s.Retracted, err = m.retracted(r, path)
	return s, err
}

// retracted returns the versions that are stored and allowed, yet missing from the module's list
// because a refused version retracts them. A site never sees the refused version, so without this
// information it would list them.
func (m *Mirror) retracted(r *http.Request, path string) ([]string, error) {
	rules, err := m.guard.Module(r.Context(), path)
	if err != nil || rules.AllowsAll() && !m.config.Private.IsPrivate(path) {
		return nil, err
	}

	held, err := Viewer{m}.Versions(r, path, true)
	if err != nil {
		return nil, err
	}

	// Update the cached list first, because a version may have been stored a moment ago.
	m.resolver.UpdateLists(r.Context(), path)
	list, err := m.lastAnswer(r, artifact.OpList, path)
	if err != nil {
		return nil, onlyFault(err)
	}

	listed := map[string]bool{}
	for _, v := range artifact.ParseList(list, path) {
		listed[v] = true
	}

	retracted := slices.DeleteFunc(held, func(v string) bool {
		return listed[v] || module.IsPseudoVersion(v) || rules.IsDenied(r.Context(), v)
	})
	artifact.SortVersions(retracted)
	return retracted, nil
}

// lastAnswer returns the cached list or @latest of a module, filtered for the client that sent r.
func (m *Mirror) lastAnswer(r *http.Request, op artifact.Op, path string) ([]byte, error) {
	rd := &reader{request: r, stopper: stopFunc(func() {})}
	defer rd.watch.End()
	if err := m.mayRead(rd, path); err != nil {
		return nil, err
	}

	req := artifact.Request{Op: op, Module: module.Version{Path: path}, CachedOnly: true}
	c, err := m.openVersions(r.Context(), rd, req)
	if err != nil {
		return nil, err
	}
	return append([]byte{}, c.answer.Body...), nil
}

// Brief returns the briefing about a module for the edge that sent r. For a public module, all
// edges get the same briefing. The below argument lists the module's subpaths that have a listing
// in the catalog.
func (m *Mirror) Brief(r *http.Request, path string, below []string, deadline time.Time) (b edge.Briefing, err error) {
	ctx := r.Context()
	audience, err := m.guard.MayRead(r, path)
	if err != nil || m.resolver.IsUnlisted(path) {
		return b, onlyFault(err)
	}

	if b.Survey, err = m.Survey(r, path, deadline); err != nil {
		return b, err
	}

	b.Absent = slices.DeleteFunc(m.resolver.AbsencesNear(ctx, path, below), func(mv module.Version) bool {
		other, err := m.guard.MayRead(r, mv.Path)
		return err != nil || audience == guard.Public && other != guard.Public
	})
	return b, m.briefListing(r, path, &b)
}

// briefListing adds the module's version list and @latest to the briefing. It also records the
// newest listed version if its go.mod is stored, because that file declares the retractions.
func (m *Mirror) briefListing(r *http.Request, path string, b *edge.Briefing) error {
	var errList, errLatest error
	b.List, errList = m.lastAnswer(r, artifact.OpList, path)
	b.Latest, errLatest = m.lastAnswer(r, artifact.OpLatest, path)

	if listed := artifact.ParseList(b.List, path); len(listed) > 0 {
		man, err := m.resolver.Manifest(r.Context(), resolve.Newest(path, listed))
		if err == nil && !man.Mod.IsZero() {
			b.Newest = man.Module.Version
		}
	}
	return errors.Join(onlyFault(errList), onlyFault(b.Refuse(guard.Latest, errLatest)))
}

// onlyFault returns err if it is a real failure. It returns nil for the expected outcomes: a
// refusal, "not found", or a version of unknown age.
func onlyFault(err error) error {
	status := StatusOf(err)
	if status == http.StatusForbidden || status == http.StatusNotFound || errors.Is(err, guard.ErrUndated) {
		return nil
	}
	return err
}

// TakeBriefing stores the parts of a briefing that an edge needs to answer in an outage.
func (m *Mirror) TakeBriefing(ctx context.Context, path string, b edge.Briefing) error {
	errs := []error{m.resolver.AdoptListing(ctx, path, b.List, b.Latest)}
	for _, mv := range b.Absent {
		errs = append(errs, m.resolver.AdoptAbsence(ctx, mv))
	}

	if b.Newest != "" {
		errs = append(errs, onlyFault(m.fetcher.Acquire(ctx, module.Version{Path: path, Version: b.Newest}, artifact.Mod)))
	}
	return errors.Join(errs...)
}
