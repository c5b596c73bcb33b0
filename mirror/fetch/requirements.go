package fetch

import (
	"context"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
)

// Requirements returns the versions that the go.mod of mv requires. A file that is malformed or too
// large requires none.
func (f *Fetcher) Requirements(ctx context.Context, mv module.Version, cachedOnly bool) ([]module.Version, error) {
	req := artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Mod, CachedOnly: cachedOnly}
	man, err := f.Lookup(ctx, req)
	if err != nil {
		return nil, err
	}

	goMod, err := f.Get(ctx, req, man)
	if err == nil {
		err = goMod.Load(gomod.MaxRead)
	}
	defer goMod.Close()
	if err != nil {
		return nil, err
	}

	file, err := gomod.Parse(goMod.Bytes)
	if err != nil {
		return nil, nil
	}
	return slices.DeleteFunc(file.Require, func(r module.Version) bool { return module.CheckPath(r.Path) != nil }), nil
}
