package stored

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

const (
	maxPaths       = 1000 // maximum number of paths read from the catalog per call
	maxSpellings   = 16   // maximum number of capitalizations that Spellings tracks per prefix
	maxSpellingLen = 300  // Spellings looks at only this many bytes of a path
)

// Removed returns all removed versions. It does not check access rights.
func (s *Modules) Removed(ctx context.Context) map[module.Version]bool {
	return s.config.Node.Removed(ctx)
}

// Count returns the number of the given versions that an operator has not removed.
func (s *Modules) Count(r *http.Request, path string, versions []string) (count int) {
	removed := s.Removed(r.Context())
	for _, version := range versions {
		if !removed[module.Version{Path: path, Version: version}] {
			count++
		}
	}
	return count
}

// Has reports whether a module has a stored version that is visible to the reader and not removed.
func (s *Modules) Has(r *http.Request, path string) bool {
	if s.MayRead(r, path) != nil {
		return false
	}

	removed := s.Removed(r.Context())
	versions, err := s.config.Node.AllVersions(r.Context(), path)
	return err == nil && slices.ContainsFunc(versions, func(version string) bool {
		mv := module.Version{Path: path, Version: version}
		return !removed[mv] && s.Shows(r, mv)
	})
}

// paths returns up to limit stored module paths that start with prefix. It ignores errors, because
// pages use these paths only for suggestions.
func (s *Modules) paths(r *http.Request, prefix string, limit int) []string {
	paths, _ := s.config.Node.Paths(r.Context(), prefix, limit)
	return paths
}

// NewerMajor returns the module path of the highest stored major version, such as example.com/m/v3
// for example.com/m. It returns "" if no higher major version is stored.
func (s *Modules) NewerMajor(r *http.Request, path string) string {
	base, major, _ := module.SplitPathVersion(path)
	return s.majorAbove(r, base, major)
}

// OtherMajor returns the stored module that a user may mean by a path that is not stored: the highest
// major version of the same module. It returns "" if there is none.
func (s *Modules) OtherMajor(r *http.Request, path string) string {
	if s.Has(r, path) {
		return ""
	}

	base, _, _ := module.SplitPathVersion(path)
	highest := s.majorAbove(r, base, "")
	if highest == "" && s.Has(r, base) {
		return base
	}
	return highest
}

func (s *Modules) majorAbove(r *http.Request, base, major string) (newest string) {
	prefix := base + "/v"
	if strings.HasPrefix(base, "gopkg.in/") {
		prefix = base + ".v"
	}

	for _, other := range s.paths(r, prefix, maxPaths) {
		otherBase, otherMajor, _ := module.SplitPathVersion(other)
		isHigher := semver.Compare(strings.TrimLeft(otherMajor, "/."), strings.TrimLeft(major, "/.")) > 0
		if otherBase == base && isHigher && s.Has(r, other) {
			newest, major = other, otherMajor
		}
	}
	return newest
}

// Nested returns up to limit stored modules below a path, other than its major versions.
func (s *Modules) Nested(r *http.Request, path string, limit int) (nested []string, more bool) {
	base, _, _ := module.SplitPathVersion(path)
	all := s.paths(r, base+"/", maxPaths)
	slices.Sort(all)

	for _, other := range all {
		if otherBase, _, _ := module.SplitPathVersion(other); otherBase == base || !s.Has(r, other) {
			continue
		}
		if len(nested) == limit {
			return nested, true
		}
		nested = append(nested, other)
	}
	return nested, false
}

// Spellings returns the stored modules whose path is importPath or a parent of it, ignoring case.
// The longest come first. The catalog can only be searched by case-sensitive prefix, so Spellings
// builds up the matching prefixes one letter at a time.
func (s *Modules) Spellings(r *http.Request, importPath string) (found []string) {
	prefixes := []string{""}
	for i := range min(len(importPath), maxSpellingLen) {
		prefixes = s.extendPrefixes(r, prefixes, importPath[i:i+1])

		endsElement := i+1 == len(importPath) || importPath[i+1] == '/'
		for _, prefix := range prefixes {
			if endsElement && s.Has(r, prefix) {
				found = append(found, prefix)
			}
		}
	}

	slices.Reverse(found)
	return found
}

// extendPrefixes appends letter to each prefix, in upper and in lower case. It keeps only the
// results that are a prefix of a stored module path.
func (s *Modules) extendPrefixes(r *http.Request, prefixes []string, letter string) (longer []string) {
	for _, prefix := range prefixes {
		for _, next := range slices.Compact([]string{strings.ToUpper(letter), strings.ToLower(letter)}) {
			if len(longer) < maxSpellings && len(s.paths(r, prefix+next, 1)) > 0 {
				longer = append(longer, prefix+next)
			}
		}
	}
	return longer
}
