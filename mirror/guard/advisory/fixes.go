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

		fix := Fix{Advisory: s.advisory.unpack(), From: s.to.version, Exact: !s.inclusive}
		// An inclusive upper bound is still affected, and a version from a custom range may not
		// exist in any module proxy. Neither can be assumed to be an available fix.
		if !s.inclusive && !s.custom {
			fix.Unlisted = unlistedFix(path, version, fix.From)
		}
		fixes = append(fixes, fix)
	}
	return fixes
}

// unlistedFix returns the value of [Fix.Unlisted] for an affected version and its fix.
func unlistedFix(path, version, fixed string) string {
	if goRelease(path, version) != "" && semver.Prerelease(fixed) == "" {
		platform := version[strings.LastIndexByte(version, '.'):] // such as ".linux-amd64"
		return "v0.0.1-go" + fixed[len("v"):] + platform
	}
	if module.IsPseudoVersion(fixed) && module.Check(path, fixed) == nil {
		return fixed
	}
	return ""
}

// IsFix reports whether an advisory names exactly this version as fixed.
func (x *Index) IsFix(path, version string) bool {
	spans, p := x.spansFor(path, version)
	return slices.ContainsFunc(spans, func(s span) bool {
		return !s.inclusive && s.to.version != "" && p.compare(*s.to) == 0
	})
}

// spansFor returns the affected ranges of a module, and version in a form that can be compared with
// their bounds.
func (x *Index) spansFor(path, version string) ([]span, point) {
	if x == nil {
		return nil, point{}
	}
	if release := goRelease(path, version); release != "" {
		return x.spans[stdlib], pointOf(release)
	}
	return x.spans[names.Canonical(path)], pointOf(version)
}

// Fixes calls [Index.Fixes] on the feed with the given source. A refusal may quote the advisories.
func (s *Feeds) Fixes(source, path, version string) []Fix {
	fixes := s.Index(source).Fixes(path, version)
	for i, fix := range fixes {
		fixes[i].Advisory = s.quotable(fix.Advisory, path)
	}
	return fixes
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
