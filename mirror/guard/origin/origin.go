// Package origin finds the commit and the repository of a stored version. Removals and the ledger
// use them to recognize the same code under another name.
package origin

import (
	"cmp"
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Catalog provides read access to the metadata of stored versions.
type Catalog interface {
	Modules(ctx context.Context, prefix, after string, limit int) ([]string, error)
	Versions(ctx context.Context, path string) ([]string, error)
	Manifest(ctx context.Context, m module.Version) (artifact.Manifest, error)
	Inline(ctx context.Context, d artifact.Digest) ([]byte, error)
	// ReadAs derives [Origin.ReadAs] from a version's .info file, in the same way as the guard.
	ReadAs(path string, info artifact.RevInfo) string
	// Twins returns the other canonical paths under which a private module is served, because the
	// configuration maps them to the same repository.
	Twins(path string) []string
}

// Origin describes where the code of a version came from. Fields are empty if unknown, for example
// because the .info file is not stored.
type Origin struct {
	Commit string
	// ReadAs is the module path of the repository from which the code was actually fetched, such as
	// git.example.com/shop/sdk for the module go.example.com/sdk.
	ReadAs string
}

// OfModule returns the origin of each stored version of a path.
func OfModule(ctx context.Context, c Catalog, path string) (map[string]Origin, error) {
	versions, err := c.Versions(ctx, path)
	if err != nil {
		return nil, err
	}

	origins := make(map[string]Origin, len(versions))
	for _, v := range versions {
		if origins[v], err = Of(ctx, c, module.Version{Path: path, Version: v}); err != nil {
			return nil, err
		}
	}
	return origins, nil
}

// Of returns the origin of one version.
func Of(ctx context.Context, c Catalog, mv module.Version) (Origin, error) {
	var body []byte
	man, err := c.Manifest(ctx, mv)
	if err == nil && !man.Info.IsZero() {
		body, err = c.Inline(ctx, man.Info.Digest)
	}
	if err != nil && !artifact.IsAbsent(err) {
		return Origin{}, err
	}

	// The error is ignored: without a valid .info file, the origin simply stays unknown.
	info, _ := artifact.ParseInfo(body)
	rev, _ := module.PseudoVersionRev(mv.Version) // rev is empty unless this is a pseudo-version
	return Origin{Commit: cmp.Or(rev, info.Commit()), ReadAs: c.ReadAs(mv.Path, info)}, nil
}
