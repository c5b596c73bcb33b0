package ledger

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth"
	"modmirror/mirror/guard/origin"
)

// search matches versions from all nodes' ledgers against the patterns of one query. All matching
// happens on the node that received the query, because peers that run an older release interpret
// patterns differently.
type search struct {
	ledger   *Queries
	selector names.Selector
	paths    map[string]bool // the canonical paths of the versions that the reader may see
	reader   *auth.Reader
	// origins caches catalog lookups. It is keyed by module path and then by version.
	origins map[string]map[string]origin.Origin
	// tags maps a module path and commit hash to the tagged versions of that commit.
	tags map[module.Version][]module.Version
	// private caches [RecorderConfig.Private], which reads the catalog.
	private map[string]bool
	failed  bool // true if the catalog could not be read
}

// selects reports whether the query matches m under any of its names. It also remembers the path of
// m, from which [search.warnings] suggests corrections for patterns that match nothing.
func (s *search) selects(ctx context.Context, m module.Version) bool {
	s.paths[names.Canonical(m.Path)] = true
	if s.selector.Contains(m) {
		return true
	}

	anyVersion := names.Selector{Patterns: s.selector.Patterns}
	mayMatch := anyVersion.Contains(m) || s.isPrivate(m.Path)
	return mayMatch && slices.ContainsFunc(s.namesOf(ctx, m), s.selector.Contains)
}

func (s *search) isPrivate(path string) bool {
	private, ok := s.private[path]
	if !ok {
		private = s.ledger.config.Private(path)
		s.private[path] = private
	}
	return private
}

// maySelect reports whether the query can match a version of a module. It does not read the catalog.
func (s *search) maySelect(path string) bool {
	anyVersion := names.Selector{Patterns: s.selector.Patterns}
	return anyVersion.Contains(module.Version{Path: path}) || s.ledger.Private.IsConfigured(path)
}

// namesOf returns all names against which policy rules are matched for m. For a pseudo-version,
// these include the stored tags of its commit. For a private module, they include the same versions
// under the path of the repository that it was read from.
func (s *search) namesOf(ctx context.Context, m module.Version) []module.Version {
	all := []module.Version{m}
	pseudo := module.IsPseudoVersion(m.Version)
	if s.ledger.Catalog == nil || !pseudo && !s.isPrivate(m.Path) {
		return all
	}

	origins := s.loadOrigins(ctx, m.Path)
	if pseudo {
		rev, _ := module.PseudoVersionRev(m.Version) // cannot fail for a pseudo-version
		all = append(all, s.tags[module.Version{Path: m.Path, Version: rev}]...)
	}

	if path := origins[m.Version].ReadAs; path != "" && (s.reader.Admin || s.reader.MayRead(path)) {
		s.paths[names.Canonical(path)] = true
		for _, name := range all {
			all = append(all, module.Version{Path: path, Version: name.Version})
		}
	}
	return all
}

// loadOrigins returns the origins of a module's stored versions. The first call for a path reads
// them from the catalog, and fills in s.origins and s.tags.
func (s *search) loadOrigins(ctx context.Context, path string) map[string]origin.Origin {
	if origins, ok := s.origins[path]; ok {
		return origins
	}

	origins, err := origin.OfModule(ctx, s.ledger.Catalog, path)
	if err != nil {
		s.failed = true
	}
	s.origins[path] = origins

	for version, o := range origins {
		if !module.IsPseudoVersion(version) {
			commit := module.Version{Path: path, Version: o.Commit}
			s.tags[commit] = append(s.tags[commit], module.Version{Path: path, Version: version})
		}
	}
	return origins
}

// warnings returns messages that tell the user why the search results may be incomplete.
func (s *search) warnings() (all []string) {
	if s.failed {
		all = append(all, "the catalog cannot be read, so other names of the selected versions may be missing")
	}

	paths := slices.Sorted(maps.Keys(s.paths))
	for _, p := range s.selector.Patterns {
		prefix := p.Prefix()
		if !s.reader.Admin && s.ledger.Private.IsConfigured(prefix) && !s.reader.MayRead(prefix) {
			all = append(all,
				fmt.Sprintf("%s is private, and this token may not read all of it; use an admin token", p))
		} else if suggestion := suggestModule(p, paths); suggestion != "" {
			all = append(all, fmt.Sprintf("%s matches no module in the ledger; try %s", p, suggestion))
		}
	}
	return all
}

// suggestModule guesses which of the sorted module paths the user meant by p. The user may have
// named a package inside a module, or left out leading path elements. It returns "" if p already
// matches a path, or if there is no good guess.
func suggestModule(p names.Pattern, paths []string) (suggestion string) {
	if slices.ContainsFunc(paths, p.Match) {
		return ""
	}

	prefix := p.Prefix()
	for _, path := range paths {
		if path == prefix || names.IsInside(prefix, path) {
			// The paths are sorted, so the last match is the longest.
			suggestion = path
		}
		for _, rest, ok := strings.Cut(path, "/"); ok; _, rest, ok = strings.Cut(rest, "/") {
			if p.Match(rest) {
				suggestion = cmp.Or(suggestion, path)
			}
		}
	}
	return suggestion
}
