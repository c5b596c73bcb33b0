package advisory

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/names"
)

// Fix describes the version at which an advisory stops applying.
type Fix struct {
	Advisory *Advisory
	// From is the version at which the affected range ends. It can be compared with the result of
	// [names.Release].
	From string
	// Exact is true if From is the first fixed version, and false if it is the last affected one.
	Exact bool
	// Unlisted is the fixed module version if that is a pseudo-version or a toolchain, and
	// otherwise empty. Such versions cannot be found in version lists.
	Unlisted string
}

// Fixes returns a Fix for each affected range that contains the version and has an upper bound.
func (x *Index) Fixes(path, version string) (fixes []Fix) {
	spans, p := x.spansFor(path, version)
	for i := range spans {
		s := &spans[i]
		if s.to.version == "" || !s.contains(p) {
			continue
		}

		fix := Fix{Advisory: s.advisory.unpack(), From: s.to.version, Exact: !s.closed}
		switch {
		case s.closed || s.custom:
			// Leave Unlisted empty. The advisory gives either no fixed version, or one that module
			// proxies may not have.
		case goRelease(path, version) != "" && semver.Prerelease(fix.From) == "":
			fix.Unlisted = "v0.0.1-go" + fix.From[1:] + version[strings.LastIndexByte(version, '.'):]
		case module.IsPseudoVersion(fix.From) && module.Check(path, fix.From) == nil:
			fix.Unlisted = fix.From
		}
		fixes = append(fixes, fix)
	}
	return fixes
}

// IsFix reports whether an advisory names exactly this version as fixed.
func (x *Index) IsFix(path, version string) bool {
	spans, p := x.spansFor(path, version)
	return slices.ContainsFunc(spans, func(s span) bool {
		return !s.closed && s.to.version != "" && p.compare(*s.to) == 0
	})
}

func (x *Index) spansFor(path, version string) ([]span, point) {
	if x == nil {
		return nil, point{}
	}
	if release := goRelease(path, version); release != "" {
		return x.spans[stdlib], pointOf(release)
	}
	return x.spans[names.Canonical(path)], pointOf(version)
}

// Fixes calls [Index.Fixes] on the feed with the given source.
func (s *Feeds) Fixes(source, path, version string) []Fix {
	return s.Index(source).Fixes(path, version)
}

// IsFix calls [Index.IsFix] on the feed with the given source.
func (s *Feeds) IsFix(source, path, version string) bool { return s.Index(source).IsFix(path, version) }

// FixedIn returns the version that fixes the given advisory for an affected version, or "" if none
// is known.
func (s *Feeds) FixedIn(id, path, version string) string {
	for _, source := range s.sources() {
		for _, fix := range s.Fixes(source, path, version) {
			if fix.Advisory.ID == id && fix.Exact {
				return cmp.Or(fix.Unlisted, fix.From)
			}
		}
	}
	return ""
}
