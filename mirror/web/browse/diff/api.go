package diff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/browse"
)

const (
	maxSymbols        = 3000 // in a report
	maxPackageSymbols = 500
	maxPackages       = 1000
	maxProblems       = 10
)

// Package is a package whose exported names differ.
type Package struct {
	Path    string   `json:"path"`
	Change  Change   `json:"change"`
	Symbols []Symbol `json:"symbols,omitempty"` // of a changed package: removed, then changed, then added
	More    int      `json:"more,omitempty"`    // symbols that are not listed
}

// Symbol is an exported name with its declarations.
type Symbol struct {
	Name   string `json:"name"`
	Change Change `json:"change"`
	From   string `json:"from,omitempty"`
	To     string `json:"to,omitempty"`
}

func (r *Report) compareAPI(ctx context.Context, from, to *browse.Module) error {
	dirs := map[string]bool{}
	for _, f := range r.Files {
		if f.Change != Uncompared && isBuilt(f.Name) && isPublic(dirOf(f.Name)) {
			dirs[dirOf(f.Name)] = true
		}
	}
	left := maxSymbols
	for i, dir := range slices.Sorted(maps.Keys(dirs)) {
		if ctx.Err() != nil || len(r.API) == maxPackages {
			r.Limits = append(r.Limits, fmt.Sprintf("The API of %s is not compared, from %s on.",
				artifact.Count(len(dirs)-i, "package"), to.ImportPath(dir)))
			break
		}
		old, hadPackage := r.declarations(from, dir)
		now, hasPackage := r.declarations(to, dir)
		p := Package{Path: to.ImportPath(dir), Change: changeOf(hadPackage, hasPackage)}
		if hadPackage && hasPackage {
			all := compareMaps(old, now,
				func(name string, c Change, a, b string) Symbol { return Symbol{name, c, a, b} })
			slices.SortStableFunc(all, func(a, b Symbol) int { return cmp.Compare(b.Change, a.Change) })
			p.Symbols = slices.Clone(all[:min(len(all), left, maxPackageSymbols)])
			p.More, left = len(all)-len(p.Symbols), left-len(p.Symbols)
		}
		if hadPackage != hasPackage || len(p.Symbols)+p.More > 0 {
			r.API = append(r.API, p)
		}
	}
	return nil
}

// isPublic reports whether other modules are meant to import the package in dir.
func isPublic(dir string) bool {
	return !slices.ContainsFunc(strings.Split(dir, "/"), func(elem string) bool {
		return elem == "internal" || elem == "testdata" || elem == "vendor" || strings.IndexAny(elem, "_.") == 0
	})
}

// declarations returns the exported declarations in dir by name, and whether it can be imported.
func (r *Report) declarations(m *browse.Module, dir string) (map[string]string, bool) {
	api, err := m.API(dir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && api.Name == "main" {
		return nil, false
	} else if err != nil {
		api = &browse.API{Problems: []string{"It cannot be read."}}
	}
	if len(api.Problems) > 0 && len(r.Limits) < maxProblems {
		r.Limits = append(r.Limits, fmt.Sprintf("The API of %s in %s may be incomplete. %s",
			m.ImportPath(dir), m.Version.Version, api.Problems[0]))
	}
	all := make(map[string]string, len(api.Symbols))
	for _, s := range api.Symbols {
		all[s.Name] = s.Decl
	}
	return all, true
}

func changeOf(before, after bool) Change {
	switch {
	case !before:
		return Added
	case !after:
		return Removed
	}
	return Changed
}

// compareMaps returns an element for each key whose values differ, sorted by key.
func compareMaps[T any](from, to map[string]string, element func(key string, c Change, from, to string) T) []T {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(from)), maps.Keys(to))
	slices.Sort(keys)
	list := []T{}
	for _, key := range slices.Compact(keys) {
		if a, b := from[key], to[key]; a != b {
			list = append(list, element(key, changeOf(a != "", b != ""), a, b))
		}
	}
	return list
}
