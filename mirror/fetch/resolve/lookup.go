package resolve

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// lastResponse is the answer or the 404 that a client can get in place of a failure. This file finds
// it in the listings, the manifests and the [responses].
type lastResponse struct {
	rule
	answer   *Answer
	notFound error
	branch   *artifact.Response // set for a branch, even if it must not be repeated
}

var noLastResponse = lastResponse{rule: forNothing}

// lookUp returns the last list or @latest in the catalog, which the caller must still merge with the
// held versions. If there is none, it uses the held versions, and then those with any artifact. So
// "go list -m -u all" works in an outage, even if no client has requested the list before.
func (p *pathCache) lookUp(ctx context.Context, path string) (*entry, error) {
	if !p.Source(path).CanBeAsked { // clients could not download other versions
		if e, err := p.fromHeld(ctx, path); !artifact.IsAbsent(err) {
			return e, err
		}
	}

	mv, isList := module.Version{Path: path}, p.op == artifact.OpList
	missingAt := func(at time.Time) *entry {
		return &entry{notFoundErr: p.repeatNotFound(mv, artifact.Response{At: at}), validAt: p.onOwnClock(at)}
	}

	l, err := p.Index.Listing(ctx, path)
	switch {
	case err != nil && !artifact.IsAbsent(err):
		return nil, err
	case isList && l.IsNoModule():
		return missingAt(l.Listed), nil
	case isList && !l.Listed.IsZero():
		return &entry{versions: l.Versions, validAt: p.onOwnClock(l.Listed)}, nil
	case !isList && len(l.Latest) > 0:
		a, err := parseInfo(l.Latest)
		return &entry{answer: a, heldCount: upstreamOnly, validAt: p.onOwnClock(l.LatestAt)}, err
	}

	last, ok := p.responses.last(ctx, p.op, mv)
	if ok && !last.IsNotFound() && (isList || l.LatestAt.IsZero()) {
		return parseEntry(p.op, path, last.Body)
	}
	if e, err := p.fromHeld(ctx, path); !artifact.IsAbsent(err) {
		return e, err
	}
	if l.IsNoModule() {
		return missingAt(l.LatestAt), nil
	}

	published, err := p.Index.Versions(ctx, path)
	if err == nil {
		published, err = p.Tagged(ctx, path, published)
	}
	switch {
	case err != nil:
		return nil, err
	case len(published) == 0 && last.IsNotFound():
		return &entry{notFoundErr: p.repeatNotFound(mv, last)}, nil
	case len(published) == 0 && isList:
		return nil, artifact.NotExist("%s: no version list is stored here", path)
	case len(published) == 0:
		return nil, artifact.NotExist("%s: no version is stored here", path)
	case isList:
		published = slices.DeleteFunc(published, module.IsPseudoVersion)
		artifact.SortVersions(published)
		return &entry{versions: published}, nil
	}
	return p.storedLatest(ctx, path, published, 0)
}

// fromHeld builds a list or @latest from the held versions. Without any, it returns "not found".
func (p *pathCache) fromHeld(ctx context.Context, path string) (*entry, error) {
	held, err := p.Held(ctx, path, nil)
	switch {
	case err != nil:
		return nil, err
	case len(held) == 0:
		return p.fromUntagged(ctx, path)
	case p.op == artifact.OpList:
		return &entry{}, nil // merge adds the versions
	}
	return p.storedLatest(ctx, path, held, len(held))
}

// asLast returns a merged entry with its rule.
func (p *pathCache) asLast(ctx context.Context, path string, e *entry) lastResponse {
	last := lastResponse{rule: forProxyList, answer: e.answer.As(artifact.Repeated), notFound: e.notFoundErr}
	mayHaveAppeared := e.notFoundErr != nil && !p.dirs.isOnSearchPath(ctx, module.Version{Path: path})
	if mayHaveAppeared && !p.isListedAsNoModule(ctx, path) {
		last.rule = for404
	} else if mayHaveAppeared || p.Source(path).ListsWait {
		last.rule = forGitList
	}
	return last
}

// lookUpInfo returns the last response for a version or a query.
func (r *Resolver) lookUpInfo(ctx context.Context, mv module.Version, failure error) lastResponse {
	f := r.faultOf(mv.Path, failure)
	man, err := r.Manifest(ctx, r.resolveLocally(ctx, mv))
	switch {
	case err != nil: // the client gets the source's failure
		return noLastResponse
	case man.Module == mv && !man.Info.IsZero(): // the info is damaged, and no other may replace it
		return noLastResponse
	case man.IsHeld():
		return lastResponse{answer: r.InfoOf(ctx, man.Module), rule: forHeld}
	case !man.Mod.IsZero() || !man.Zip.IsZero():
		return lastResponse{answer: r.InfoOf(ctx, man.Module), rule: forPartial}
	case f == final: // spare each ordinary 404 the search below
		return noLastResponse
	}

	if last, _ := r.responses.last(ctx, artifact.OpQuery, mv); isBranch(mv, last.Body) {
		return r.branches.last(ctx, mv, last, failure)
	}

	// The mirror's credentials may have expired, so a refusal must not stop a package search.
	last := r.lastInfo(ctx, mv)
	if f == refused && last.notFound != nil && r.dirs.isOnSearchPath(ctx, mv) {
		last.rule = forDirectory
	}
	return last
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
	if info := r.responses.lastQuery(ctx, mv); info != nil {
		return lastResponse{answer: info, rule: forQuery}
	}

	l, err := r.Index.Listing(ctx, mv.Path)
	last, ok := r.responses.last(ctx, artifact.OpQuery, mv)
	hasAppeared := slices.Contains(l.Versions, mv.Version) || ok && !last.IsNotFound()
	if hasAppeared || err != nil && !artifact.IsAbsent(err) {
		return noLastResponse
	}

	list, _ := r.responses.last(ctx, artifact.OpList, module.Version{Path: mv.Path})
	lacksList := l.IsNoModule() || l.Listed.IsZero() && list.IsNotFound()
	if !ok {
		last = artifact.Response{At: cmp.Or(l.Listed, list.At), Codes: list.Codes}
	}

	switch {
	case lacksList && r.dirs.isOnSearchPath(ctx, mv):
		return lastResponse{notFound: r.repeatNotFound(mv, last), rule: forDirectory}
	case ok && !r.Source(mv.Path).IsCatalog:
		return lastResponse{notFound: r.repeatNotFound(mv, last), rule: for404}
	}
	return noLastResponse
}

// lastQuery returns the last info to which the source resolved a query. It returns nil if there is
// none, or if no file of that version is stored.
func (s *responses) lastQuery(ctx context.Context, mv module.Version) *Answer {
	last, _ := s.last(ctx, artifact.OpQuery, mv)
	if !s.isStored(ctx, mv.Path, last.Body) {
		return nil
	}
	return newInfo(infoIn(last.Body), last.Body).As(artifact.Repeated)
}

// resolveStored is like [Catalog.resolveLocally], but also knows the last version of a branch.
func (s *responses) resolveStored(ctx context.Context, mv module.Version) module.Version {
	mv = s.resolveLocally(ctx, mv)
	last, _ := s.last(ctx, artifact.OpQuery, mv)
	mv.Version = cmp.Or(s.heldUpTo(ctx, mv.Path, last.Body), mv.Version)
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
	if !r.Source(mv.Path).CanBeAsked {
		return &CacheableError{err}
	}
	return fmt.Errorf("%w; %w", err, artifact.ErrStaleNotFound)
}
