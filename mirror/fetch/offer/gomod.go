package offer

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/artifact/modquery"
)

// goModOf describes the go.mod of a version.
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
