package resolve

import (
	"context"
	"errors"
	"fmt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
)

// Git's 404 for @latest says if a path with stored versions is a package of its parent module; see
// package modfacts. Only a successful @latest or [artifact.ErrLeftGit] undoes that. The fact is applied
// after the caches, because a node may have older answers in memory. Exact versions are not affected.

// isPackage reports whether err says that a path is a package of its parent module.
func isPackage(err error) bool { return modfacts.PlaceOf(err) != modfacts.Module }

// learnPlace takes the result of a request for @latest. It returns the error to continue with.
func (r *Resolver) learnPlace(ctx context.Context, path string, latestErr error) error {
	showsPlace := latestErr == nil || isPackage(latestErr) || errors.Is(latestErr, artifact.ErrLeftGit)
	if showsPlace {
		if err := r.Facts.NotePlace(ctx, path, modfacts.PlaceOf(latestErr)); err != nil {
			return err
		}
		return latestErr
	}
	if !artifact.IsDefinitelyAbsent(latestErr) {
		return latestErr
	}

	facts, err := r.Facts.Of(ctx, path)
	if err != nil {
		return err
	}
	if facts.Place != modfacts.Module { // that outlasts the repository
		return facts.Place.NotFound(path)
	}
	return latestErr
}

// applyPlace replaces an older @latest, and the last response for an outage, if the path is a package.
func (r *Resolver) applyPlace(ctx context.Context, req artifact.Request, got result) result {
	if req.Op != artifact.OpLatest || isPackage(got.err) {
		return got
	}

	facts, err := r.Facts.Of(ctx, req.Module.Path)
	if err != nil {
		return result{err: err, last: noLastResponse}
	}

	notFound := facts.Place.NotFound(req.Module.Path)
	switch {
	case notFound == nil:
		return got
	case got.err == nil, artifact.IsAbsent(got.err):
		return result{err: notFound}
	}
	got.last = lastResponse{rule: forGitList, notFound: fmt.Errorf("%w; %w", notFound, artifact.ErrStaleNotFound)}
	return got
}
