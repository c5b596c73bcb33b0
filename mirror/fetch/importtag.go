package fetch

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/fetch/resolve"
)

// Pushed invalidates the cluster's cached answers about a repository after a git push. root is the
// module path of the repository.
func (im *Importer) Pushed(ctx context.Context, root string) {
	im.fetcher.config.Resolver.Pushed(ctx, root)
}

// FetchTag fetches a private version from its source, ignoring any cached "not found". The path in
// mv comes from a push event, so it is capitalized like the repository name. If the go.mod
// capitalizes the path differently, FetchTag retries with that spelling.
func (im *Importer) FetchTag(ctx context.Context, mv module.Version) error {
	ctx = trace.Background(fairshare.For(ctx, "webhook"), "webhook")
	err := im.fetchTag(ctx, mv)
	if err != nil && !artifact.IsAbsent(err) {
		return err
	}

	// The fetch also succeeds under the spelling of earlier releases. Otherwise @latest has the path.
	body, _ := im.fetcher.config.Resolver.Info(ctx, mv)
	if err != nil {
		latest, _, latestErr := im.fetcher.config.Resolver.Latest(ctx, mv.Path, resolve.AllowNetwork)
		if latestErr != nil {
			return err
		}
		body = latest.Body
	}

	info, _ := artifact.ParseInfo(body) // a missing info names no other spelling
	if path := info.Spelling(); path != "" && names.Canonical(path) == names.Canonical(mv.Path) {
		return im.fetchTag(ctx, module.Version{Path: path, Version: mv.Version})
	}
	return err
}

func (im *Importer) fetchTag(ctx context.Context, mv module.Version) error {
	current, err := im.Stored(ctx, mv)
	if err != nil || current.IsHeld() {
		return err
	}

	im.fetcher.config.Resolver.ForgetAbsent(flight.Key(artifact.Zip, mv))
	return im.fetcher.Ensure(ctx, artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Zip})
}
