package offer

import (
	"cmp"
	"context"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/artifact/modquery"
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

	newest := modquery.Newest(c.path, withGoMod).Version
	if c.CentreRetracts(newest) {
		return nil
	}
	if !c.withheld[newest] && !c.IsWaitingFix(ctx, newest) && c.checkVersion(ctx, newest) == nil {
		return nil
	}

	found, err := c.readGoMod(ctx, newest, c.lookupErr == nil)
	c.lookupErr = cmp.Or(c.lookupErr, err)
	return found.Retract
}

// readGoMod describes the go.mod of a version. It returns an error only if a fetch fails. A file
// that is missing, or that it may not fetch, retracts nothing.
func (c *choice) readGoMod(ctx context.Context, version string, mayFetch bool) (modquery.GoMod, error) {
	found, err := c.goModOf(ctx, c.At(version), resolve.CachedOnly)
	if err == nil || c.cachedOnly || !mayFetch {
		return found, nil
	}

	found, err = retry.Briefly(c.lookupCtx, c.config.Retry, func(ctx context.Context) (modquery.GoMod, error) {
		return c.goModOf(ctx, c.At(version), resolve.AllowNetwork)
	})
	if artifact.IsFailure(err) {
		return found, err
	}
	return found, nil
}

func (f *Filter) goModOf(ctx context.Context, mv module.Version, cachedOnly bool) (modquery.GoMod, error) {
	if err := f.config.Guard.CheckShadowed(ctx, mv); err != nil {
		return modquery.GoMod{}, err
	}

	key := mv.String()
	if known, ok := f.goMods.Get(key); ok {
		return known, nil
	}

	req := goModRequest(mv, cachedOnly)
	man, err := f.config.Fetcher.Lookup(ctx, req)
	if err != nil {
		return modquery.GoMod{}, err
	}
	goMod, err := f.config.Fetcher.Get(ctx, req, man)
	if err != nil {
		return modquery.GoMod{}, err
	}
	// Use a closure, so that Close sees the changes that Load makes to goMod.
	defer func() { goMod.Close() }()

	release, err := f.parsing.Take(ctx)
	if err != nil {
		return modquery.GoMod{}, err
	}
	defer release()

	// Another request may have parsed the file while this one was waiting.
	known, ok := f.goMods.Get(key)
	if ok {
		return known, nil
	}

	if err := goMod.Load(gomod.MaxRead); err != nil {
		return modquery.GoMod{}, err
	}
	known = modquery.ParseGoMod(mv.Path, goMod.Bytes)
	const noExpiry = 0 // a go.mod never changes
	f.goMods.Put(key, known, known.Retract.Size(), noExpiry)
	return known, nil
}

func goModRequest(mv module.Version, cachedOnly bool) artifact.Request {
	return artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Mod, CachedOnly: cachedOnly}
}
