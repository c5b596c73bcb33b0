package offer

import (
	"context"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/resolve"
)

// hiddenRetractions returns the retractions declared by the newest version, if the mirror hides
// that version from clients. The go command would miss them, because it reads retractions only from
// the newest listed version (go.dev/ref/mod#go-mod-file-retract).
func (c *choice) hiddenRetractions(ctx context.Context, versions []string) gomod.Retractions {
	// Neither +incompatible versions nor toolchains can declare retractions.
	withGoMod := filterVersions(versions, func(v string) bool { return semver.Build(v) == "" && c.release(v) == v })
	if len(withGoMod) == 0 {
		return nil
	}

	newest := resolve.Newest(c.path, withGoMod).Version
	if c.CentreRetracts(newest) {
		return nil
	}
	if c.checkVersion(ctx, newest) == nil {
		return nil
	}

	found, err := c.retractionsOf(ctx, c.At(newest), resolve.CachedOnly)
	if err != nil && !c.cachedOnly && c.lookupErr == nil {
		found, err = retry.Briefly(c.lookupCtx, c.config.Retry, func(ctx context.Context) (gomod.Retractions, error) {
			return c.retractionsOf(ctx, c.At(newest), resolve.AllowNetwork)
		})
		if artifact.IsFailure(err) {
			c.lookupErr = err
		}
	}
	return found
}

// retractionsOf returns the retractions in the go.mod of mv. A malformed or huge file has none.
func (f *Filter) retractionsOf(ctx context.Context, mv module.Version, cachedOnly bool) (gomod.Retractions, error) {
	if err := f.config.Guard.CheckShadowed(ctx, mv); err != nil {
		return nil, err
	}

	key := mv.String()
	if known, ok := f.retractions.Get(key); ok {
		return known, nil
	}

	req := goModRequest(mv, cachedOnly)
	man, err := f.config.Fetcher.Lookup(ctx, req)
	if err != nil {
		return nil, err
	}
	goMod, err := f.config.Fetcher.Get(ctx, req, man, "policy")
	if err != nil {
		return nil, err
	}
	// Use a closure, so that Close sees the changes that Load makes to goMod.
	defer func() { goMod.Close() }()

	release, err := f.parsing.Take(ctx)
	if err != nil {
		return nil, err
	}
	defer release()

	// Another request may have parsed the file while this one was waiting.
	known, ok := f.retractions.Get(key)
	if ok {
		return known, nil
	}

	if err := goMod.Load(gomod.MaxRead); err != nil {
		return nil, err
	}
	if parsed, err := gomod.Parse(goMod.Bytes); err == nil {
		known = parsed.Retract
	}
	const noExpiry = 0 // a go.mod never changes
	f.retractions.Put(key, known, known.Size(), noExpiry)
	return known, nil
}

func goModRequest(mv module.Version, cachedOnly bool) artifact.Request {
	return artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Mod, CachedOnly: cachedOnly}
}
