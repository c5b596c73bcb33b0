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

// Catalog has the stored versions.
type Catalog interface {
	Modules(ctx context.Context, prefix, after string, limit int) ([]string, error)
	Versions(ctx context.Context, path string) ([]string, error)
	Manifest(ctx context.Context, m module.Version) (artifact.Manifest, error)
	Inline(ctx context.Context, d artifact.Digest) ([]byte, error)
	// ReadAs returns [Origin.ReadAs] of a stored info, as the guard reads it.
	ReadAs(path string, info artifact.RevInfo) string
	// Twins returns the other canonical paths under which the private entries serve a module.
	Twins(path string) []string
}

// Origin identifies the content of a version. A field is "" if no stored info has it.
type Origin struct {
	Commit string
	ReadAs string // the module's path in the repository that it was really read from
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

	info, _ := artifact.ParseInfo(body)           // without an info, the origin is unknown
	rev, _ := module.PseudoVersionRev(mv.Version) // "" for a tag
	return Origin{cmp.Or(rev, info.Commit()), c.ReadAs(mv.Path, info)}, nil
}

// content is a set of stored versions that contain the same code under different names.
type content struct {
	keys    map[module.Version]bool // names.Key of the version, and of the others with its commit
	commits map[string]bool
	stored  []module.Version // the stored versions that have one of the keys
	paths   map[string]bool  // canonical paths of the module, and of its source repositories
	known   bool             // any version of the module is stored
	parent  module.Version   // the same version of a module above the path; zero: none is stored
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

	// Find the other paths of the module: its real repository, and those of the private entries.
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

	// Add the versions under these paths, and the versions that were read from them.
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

	// Select the versions that have the number of mv, or one of its commits.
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
	rev, _ := module.PseudoVersionRev(mv.Version) // "" for a tag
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

// pathsOf returns the stored spellings of a canonical path, and the stored modules above it.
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
