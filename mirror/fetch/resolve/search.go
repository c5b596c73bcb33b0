package resolve

import (
	"context"

	"golang.org/x/mod/module"
)

// EndsSearch reports whether stored modules can end the go command's search that has asked about
// mv. An empty version means the newest. For a package, the go command asks about every prefix of
// its path. So mv may be the stored module, a directory in it, or a path above it.
func (r *Resolver) EndsSearch(ctx context.Context, mv module.Version) (bool, error) {
	if r.noModules.dirs.isInStored(ctx, mv) {
		return true, nil
	}
	below, err := r.Index.Modules(ctx, mv.Path+"/", "", 0)
	if err != nil {
		return false, err
	}
	for _, path := range append([]string{mv.Path}, below...) {
		if _, ok := r.heldManifest(ctx, r.resolveLocally(ctx, module.Version{Path: path, Version: mv.Version})); ok {
			return true, nil
		}
	}
	return false, ctx.Err()
}
