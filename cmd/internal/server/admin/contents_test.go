package admin

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// origins is a Catalog with the Origin field of each version's info. It has one module path a page.
type origins map[module.Version]string

func (c origins) Modules(_ context.Context, _, after string, _ int) ([]string, error) {
	all := slices.Collect(maps.Keys(c))
	module.Sort(all)
	if i := slices.IndexFunc(all, func(mv module.Version) bool { return mv.Path > after }); i >= 0 {
		return []string{all[i].Path}, nil
	}
	return nil, nil
}

func (c origins) Versions(_ context.Context, path string) (versions []string, _ error) {
	for mv := range c {
		if mv.Path == path {
			versions = append(versions, mv.Version)
		}
	}
	return versions, nil
}

func (c origins) info(mv module.Version) []byte {
	return fmt.Appendf(nil, `{"Version":%q,"Origin":{%s}}`, mv.Version, c[mv])
}

func (c origins) Manifest(_ context.Context, mv module.Version) (artifact.Manifest, error) {
	if _, ok := c[mv]; !ok {
		return artifact.Manifest{}, fs.ErrNotExist
	}
	return artifact.Manifest{Info: artifact.RefOf(c.info(mv))}, nil
}

func (c origins) Inline(_ context.Context, d artifact.Digest) ([]byte, error) {
	for mv := range c {
		if artifact.DigestOf(c.info(mv)) == d {
			return c.info(mv), nil
		}
	}
	return nil, fs.ErrNotExist
}

func (origins) Twins(string) []string { return nil }

func (origins) ReadAs(_ string, info artifact.RevInfo) string { return info.ReadAs() }

func TestContentUnderOtherNames(t *testing.T) {
	const hash, moved, pseudo = `"Hash":"abcdefabcdef"`, `"ReadAs":"a.io/lib"`, "v0.0.0-20260101000000-abcdefabcdef"
	c := origins{
		{Path: "a.io/Lib", Version: "v1.0.0"}:      hash,
		{Path: "a.io/lib", Version: "v1.0.0"}:      "",
		{Path: "a.io/lib", Version: "v1.0.0-rc.1"}: hash,
		{Path: "a.io/lib", Version: "v1.1.0"}:      "",
		{Path: "a.io/lib/sub", Version: "v1.0.0"}:  hash, // another module of the repository
		{Path: "a.io/old", Version: pseudo}:        moved,
		{Path: "a.io/old", Version: "v1.0.0"}:      moved,
		{Path: "a.io/old", Version: "v1.1.0"}:      moved,
		{Path: "a.io/fork", Version: "v1.0.0"}:     hash,
	}
	const want = "[a.io/Lib@v1.0.0 a.io/lib@v1.0.0-rc.1 a.io/lib@v1.0.0 a.io/old@" + pseudo + " a.io/old@v1.0.0]"
	for _, path := range []string{"a.io/LIB", "a.io/old"} {
		found, err := findEquivalents(t.Context(), c, module.Version{Path: path, Version: "v1.0.0"}, slices.Collect(maps.Keys(c)))
		if got := fmt.Sprint(found.stored); err != nil || got != want {
			t.Errorf("%s: got %s, %v, want %s", path, got, err, want)
		}
	}
}
