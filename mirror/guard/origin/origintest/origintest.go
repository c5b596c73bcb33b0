// Package origintest has a catalog for tests of the users of package origin.
package origintest

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Catalog is an origin.Catalog with the Origin field of each version's info.
// It has one module path a page.
type Catalog map[module.Version]string

func (c Catalog) Modules(_ context.Context, _, after string, _ int) ([]string, error) {
	all := slices.Collect(maps.Keys(c))
	module.Sort(all)
	if i := slices.IndexFunc(all, func(mv module.Version) bool { return mv.Path > after }); i >= 0 {
		return []string{all[i].Path}, nil
	}
	return nil, nil
}

func (c Catalog) Versions(_ context.Context, path string) (versions []string, _ error) {
	for mv := range c {
		if mv.Path == path {
			versions = append(versions, mv.Version)
		}
	}
	return versions, nil
}

func (c Catalog) info(mv module.Version) []byte {
	return fmt.Appendf(nil, `{"Version":%q,"Origin":{%s}}`, mv.Version, c[mv])
}

func (c Catalog) Manifest(_ context.Context, mv module.Version) (artifact.Manifest, error) {
	if _, ok := c[mv]; !ok {
		return artifact.Manifest{}, fs.ErrNotExist
	}
	return artifact.Manifest{Info: artifact.RefOf(c.info(mv))}, nil
}

func (c Catalog) Inline(_ context.Context, d artifact.Digest) ([]byte, error) {
	for mv := range c {
		if artifact.DigestOf(c.info(mv)) == d {
			return c.info(mv), nil
		}
	}
	return nil, fs.ErrNotExist
}

func (Catalog) Twins(string) []string { return nil }

func (Catalog) ReadAs(_ string, info artifact.RevInfo) string { return info.ReadAs() }
