package removal

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/origin"
)

// The same code can be stored under several names: under another spelling of the module path, as
// both a tag and a pseudo-version of one commit, or under a second path that is served from the
// same repository. Removing example.com/m@v1.2.3 must cover all of them, so this file finds the
// stored versions that are equivalent to a given one.

// equivalents is a set of stored versions that contain the same code under different names.
type equivalents struct {
	// keys contains the [names.Key] of the requested version and of every equivalent version.
	keys    map[module.Version]bool
	commits map[string]bool
	// stored lists the equivalent versions that are present in the catalog.
	stored       []module.Version
	paths        map[string]bool // canonical paths of the module, and of its source repositories
	moduleStored bool            // true if any version of the module is stored
	// parent is a stored module with the same version number whose path is a prefix of the
	// requested one, if any. It suggests that the user named a package instead of a module.
	parent module.Version
}

// findEquivalents finds the stored versions that are equivalent to mv, because they differ only in
// spelling or share its commit. It also searches the module's other paths: if go.example.com/sdk
// was fetched from git.example.com/shop/sdk, it searches both. A version in aliases is considered
// too, if it was fetched from the same repository as mv.
func findEquivalents(ctx context.Context, c origin.Catalog, mv module.Version,
	aliases []module.Version) (equivalents, error) {
	key := names.Key(mv)
	found := equivalents{
		keys:    map[module.Version]bool{key: true},
		commits: map[string]bool{},
		paths:   map[string]bool{key.Path: true},
	}
	if rev, err := module.PseudoVersionRev(mv.Version); err == nil {
		found.commits[rev] = true
	}

	candidates := map[module.Version]origin.Origin{}
	parents, err := addSpellings(ctx, c, key.Path, candidates)
	if err != nil {
		return found, err
	}

	found.addOtherPaths(c, key.Version, candidates)

	// Add the versions stored under those other paths, and any aliases that were fetched from the
	// same repositories.
	for path := range found.paths {
		if path == key.Path {
			continue
		}
		if _, err := addSpellings(ctx, c, path, candidates); err != nil {
			return found, err
		}
	}
	for _, other := range aliases {
		o, err := origin.Of(ctx, c, other)
		if err != nil {
			return found, err
		}
		if found.paths[names.Canonical(o.ReadAs)] {
			candidates[other] = o
		}
	}

	found.selectVersions(key.Version, candidates)
	found.moduleStored = len(candidates) > 0

	for _, path := range parents {
		parent := module.Version{Path: path, Version: mv.Version}
		if _, err := c.Manifest(ctx, parent); err == nil {
			found.parent = parent
		}
	}
	return found, nil
}

// addOtherPaths adds the module's other paths to the set: the path of the repository from which the
// requested version was fetched, and any paths under which the private module configuration also
// serves the module. versionKey is the [names.VersionKey] of the requested version.
func (eq *equivalents) addOtherPaths(catalog origin.Catalog, versionKey string,
	candidates map[module.Version]origin.Origin) {
	for mv, o := range candidates {
		if o.ReadAs != "" && (eq.commits[o.Commit] || names.VersionKey(mv.Version) == versionKey) {
			eq.paths[names.Canonical(o.ReadAs)] = true
		}
	}

	for path := range eq.paths {
		for _, otherPath := range catalog.Twins(path) {
			eq.paths[otherPath] = true
			eq.keys[module.Version{Path: otherPath, Version: versionKey}] = true
		}
	}
}

// selectVersions adds the candidates that share the requested version's number or commit to the
// set.
func (eq *equivalents) selectVersions(versionKey string, candidates map[module.Version]origin.Origin) {
	// Find the commits that the version number stands for.
	for mv, o := range candidates {
		if o.Commit != "" && names.VersionKey(mv.Version) == versionKey {
			eq.commits[o.Commit] = true
		}
	}

	// Find the other version numbers of those commits.
	for mv, o := range candidates {
		if eq.commits[o.Commit] || names.VersionKey(mv.Version) == versionKey {
			eq.keys[names.Key(mv)] = true
		}
	}

	for mv := range candidates {
		if eq.has(mv) {
			eq.stored = append(eq.stored, mv)
		}
	}
	module.Sort(eq.stored)
}

// has reports whether mv, which need not be stored, is equivalent to the requested version.
func (eq equivalents) has(mv module.Version) bool {
	key := names.Key(mv)
	rev, _ := module.PseudoVersionRev(mv.Version) // rev is empty unless this is a pseudo-version
	return eq.keys[key] || eq.paths[key.Path] && eq.commits[rev]
}

// addSpellings finds the stored versions of every module path that normalizes to canonical, and
// adds them to the given map. It returns the stored modules whose paths are parent directories of
// canonical.
func addSpellings(ctx context.Context, c origin.Catalog, canonical string,
	all map[module.Version]origin.Origin) (parents []string, err error) {
	spellings, parents, err := pathsOf(ctx, c, canonical)
	if err != nil {
		return nil, err
	}

	for _, path := range spellings {
		origins, err := origin.OfModule(ctx, c, path)
		if err != nil {
			return nil, err
		}
		for v, o := range origins {
			all[module.Version{Path: path, Version: v}] = o
		}
	}
	return parents, nil
}

// pathsOf returns the stored module paths that normalize to canonical, and those that normalize to
// one of its parent directories.
func pathsOf(ctx context.Context, c origin.Catalog, canonical string) (spellings, parents []string, err error) {
	const (
		anyPrefix       = ""
		defaultPageSize = 0
	)
	for after := ""; ; {
		page, err := c.Modules(ctx, anyPrefix, after, defaultPageSize)
		if err != nil || len(page) == 0 {
			return spellings, parents, err
		}

		for _, path := range page {
			if p := names.Canonical(path); p == canonical {
				spellings = append(spellings, path)
			} else if names.IsInside(canonical, p) {
				parents = append(parents, path)
			}
		}
		after = page[len(page)-1]
	}
}
