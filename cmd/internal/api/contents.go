package api

import (
	"cmp"
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// The same code can be stored under several names: under another spelling of the module path, as
// both a tag and a pseudo-version of one commit, or under a second path that is served from the
// same repository. Removing example.com/m@v1.2.3 must cover all of them, so this file finds the
// stored versions that are equivalent to a given one.

// Catalog provides read access to the metadata of stored versions.
type Catalog interface {
	Modules(ctx context.Context, prefix, after string, limit int) ([]string, error)
	Versions(ctx context.Context, path string) ([]string, error)
	Manifest(ctx context.Context, m module.Version) (artifact.Manifest, error)
	Inline(ctx context.Context, d artifact.Digest) ([]byte, error)
	// ReadAs derives [Origin.ReadAs] from a version's .info file, in the same way as the guard.
	ReadAs(path string, info artifact.RevInfo) string
	// Twins returns the other canonical paths under which the private entries serve a module.
	Twins(path string) []string
}

// Origin describes where the code of a version came from. Fields are empty if unknown, for example
// because the .info file is not stored.
type Origin struct {
	Commit string
	// ReadAs is the module path that corresponds to the repository the code was actually fetched
	// from.
	ReadAs string
}

// originsOf returns the origin of each stored version of a path.
func originsOf(ctx context.Context, c Catalog, path string) (map[string]Origin, error) {
	versions, err := c.Versions(ctx, path)
	if err != nil {
		return nil, err
	}

	origins := make(map[string]Origin, len(versions))
	for _, v := range versions {
		if origins[v], err = originOf(ctx, c, module.Version{Path: path, Version: v}); err != nil {
			return nil, err
		}
	}
	return origins, nil
}

func originOf(ctx context.Context, c Catalog, mv module.Version) (Origin, error) {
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
	return Origin{cmp.Or(rev, info.Commit()), c.ReadAs(mv.Path, info)}, nil
}

// content is a set of stored versions that contain the same code under different names.
type content struct {
	// keys contains the [names.Key] of the requested version and of every equivalent version.
	keys    map[module.Version]bool
	commits map[string]bool
	// stored lists the equivalent versions that are present in the catalog.
	stored []module.Version
	paths  map[string]bool // canonical paths of the module, and of its source repositories
	known  bool            // true if any version of the module is stored
	// parent is a stored module with the same version number whose path is a prefix of the
	// requested one, if any. It suggests that the user named a package instead of a module.
	parent module.Version
}

// contentOf finds the stored versions that are equivalent to mv, because they differ only in
// spelling or share its commit. If mv was read from another repository, that repository's path is
// searched too. So are the candidates in aliases that were read from the same repository as mv.
func contentOf(ctx context.Context, c Catalog, mv module.Version, aliases []module.Version) (content, error) {
	key := names.Key(mv)
	found := content{keys: map[module.Version]bool{key: true}, commits: map[string]bool{},
		paths: map[string]bool{key.Path: true}}
	if rev, err := module.PseudoVersionRev(mv.Version); err == nil {
		found.commits[rev] = true
	}

	all := map[module.Version]Origin{}
	above, err := addSpellings(ctx, c, key.Path, all)
	if err != nil {
		return found, err
	}

	// Collect the module's other paths: that of the repository it was fetched from, and any others
	// under which the private module configuration serves it.
	for other, o := range all {
		if o.ReadAs != "" && (found.commits[o.Commit] || names.VersionKey(other.Version) == key.Version) {
			found.paths[names.Canonical(o.ReadAs)] = true
		}
	}
	for path := range found.paths {
		for _, twin := range c.Twins(path) {
			found.paths[twin] = true
			found.keys[module.Version{Path: twin, Version: key.Version}] = true
		}
	}

	// Add the versions stored under those other paths, and any aliases that were fetched from the
	// same repositories.
	for path := range found.paths {
		if path == key.Path {
			continue
		}
		if _, err := addSpellings(ctx, c, path, all); err != nil {
			return found, err
		}
	}
	for _, other := range aliases {
		o, err := originOf(ctx, c, other)
		if err != nil {
			return found, err
		}
		if found.paths[names.Canonical(o.ReadAs)] {
			all[other] = o
		}
	}

	// Select the versions that share mv's version number or commit.
	for other, o := range all {
		if o.Commit != "" && names.VersionKey(other.Version) == key.Version {
			found.commits[o.Commit] = true
		}
	}
	for other, o := range all {
		if found.commits[o.Commit] || names.VersionKey(other.Version) == key.Version {
			found.keys[names.Key(other)] = true
		}
	}
	for other := range all {
		if found.has(other) {
			found.stored = append(found.stored, other)
		}
	}
	module.Sort(found.stored)
	found.known = len(all) > 0

	for _, path := range above {
		parent := module.Version{Path: path, Version: mv.Version}
		if _, err := c.Manifest(ctx, parent); err == nil {
			found.parent = parent
		}
	}
	return found, nil
}

func (c content) has(mv module.Version) bool {
	key := names.Key(mv)
	rev, _ := module.PseudoVersionRev(mv.Version) // rev is empty unless this is a pseudo-version
	return c.keys[key] || c.paths[key.Path] && c.commits[rev]
}

// addSpellings adds the stored versions of each spelling of a canonical path to the map all. It
// returns the stored modules above that path.
func addSpellings(ctx context.Context, c Catalog, canonical string,
	all map[module.Version]Origin) (above []string, err error) {
	spellings, above, err := pathsOf(ctx, c, canonical)
	if err != nil {
		return nil, err
	}

	for _, path := range spellings {
		origins, err := originsOf(ctx, c, path)
		if err != nil {
			return nil, err
		}
		for v, o := range origins {
			all[module.Version{Path: path, Version: v}] = o
		}
	}
	return above, nil
}

// pathsOf returns the stored module paths that normalize to canonical, and those that normalize to
// one of its parent directories.
func pathsOf(ctx context.Context, c Catalog, canonical string) (spellings, above []string, err error) {
	for after := ""; ; {
		page, err := c.Modules(ctx, "", after, 0)
		if err != nil || len(page) == 0 {
			return spellings, above, err
		}

		for _, path := range page {
			if p := names.Canonical(path); p == canonical {
				spellings = append(spellings, path)
			} else if names.IsInside(canonical, p) {
				above = append(above, path)
			}
		}
		after = page[len(page)-1]
	}
}
