package offer

import (
	"context"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// onlyHeld answers a list or @latest request of /cached-only with the versions whose zips are stored.
// If there are none, the result is "not found", so that the go command tries its next proxy.
func (f *Filter) onlyHeld(ctx context.Context, req artifact.Request) (*resolve.Answer, artifact.Outcome, error) {
	r, path := f.config.Resolver, req.Module.Path
	whole, outcome, err := r.ListOrLatest(ctx, req, nil)
	if err != nil {
		return nil, outcome, err
	}

	if f.refusesAll(ctx, path) {
		return whole, outcome, nil // the rules then refuse it; after a 404, the next proxy would serve it
	}

	held, err := r.Held(ctx, path, nil)
	if err == nil && len(held) == 0 { // all tags may be deleted, and a pinned "go install" needs an @latest
		held, err = r.Catalog.Held(ctx, path, nil)
	}
	if err != nil {
		return nil, outcome, err
	}
	if held = f.config.Fetcher.Cached(ctx, path, held); len(held) == 0 {
		return nil, outcome, artifact.NotExist("%s: no zip of this module is stored here", path)
	}

	offered := versionsIn(req.Op, whole)
	if req.Op == artifact.OpList {
		isHeld := setOf(r.Unretracted(ctx, path, held))
		kept := filterVersions(offered, func(v string) bool { return isHeld[v] })
		return resolve.NewAnswer(artifact.FormatList(kept)), outcome, nil
	}

	// The rules would replace a refused version by the newest allowed one, which may lack its zip.
	if _, allowed := f.onlyAllowed(ctx, req, offered, held); len(allowed) > 0 {
		held = allowed
	} else if err := f.checkZipOf(ctx, r.LatestOf(ctx, path, held)); err != nil {
		return nil, outcome, err
	}

	if slices.Contains(held, offered[0]) {
		return whole, outcome, nil
	}
	return r.InfoOf(ctx, r.LatestOf(ctx, path, held)), outcome, nil
}

// refusesAll reports whether the rules leave no candidate for @latest. It does not use the network.
func (f *Filter) refusesAll(ctx context.Context, path string) bool {
	req := artifact.Request{Op: artifact.OpLatest, Module: module.Version{Path: path}, CachedOnly: true}
	a, _, err := f.config.Resolver.ListOrLatest(ctx, req, nil)
	if err == nil {
		_, err = f.Allowed(ctx, req, guard.Alias{}, a)
	}
	return guard.IsRefusal(err)
}

// checkZipOf returns an error if the rules refuse a stored zip.
func (f *Filter) checkZipOf(ctx context.Context, mv module.Version) error {
	req := artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Zip, CachedOnly: true}
	_, err := f.CheckRequest(ctx, req, guard.Alias{})
	return err
}
