package advisory

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/names"
)

// malformedEntry records that an advisory has an invalid module path or a malformed version.
type malformedEntry struct {
	path     string
	advisory *packedAdvisory
}

// NearMatch describes an advisory that may affect a module even though [Index.Match] does not
// report it.
type NearMatch struct {
	Advisory *Advisory
	Text     string
}

// NearMatches returns the advisories that may concern versions in use even though [Index.Match]
// does not report them. The used map lists the versions in use, keyed by canonical module path.
//
// For example, an advisory for example.com/m/sub may mean a package in example.com/m or a separate
// module. Only the module's files could settle that. Guessing could refuse unaffected modules, so
// the advisory is only reported for an operator to review.
func (x *Index) NearMatches(used map[string][]string) (matches []NearMatch) {
	if x == nil {
		return nil
	}

	add := func(p *packedAdvisory, format string, args ...any) {
		a := p.unpack()
		matches = append(matches, NearMatch{Advisory: a, Text: a.ID + " " + fmt.Sprintf(format, args...)})
	}
	for _, u := range x.malformed {
		if m := moduleOf(u.path, used); m != "" {
			add(u.advisory, "has versions of %s that cannot be compared, so it may miss affected ones", m)
		}
	}

	// Look for advisories that give a package path or omit the /vN suffix. Skip this for a Go
	// vulnerability database, because its authors check the module paths.
	if x.vulndb == nil {
		for name, spans := range x.spans {
			modulePath := moduleOf(name, used)
			if modulePath == "" || modulePath == name {
				continue
			}
			for _, p := range x.unmatchedAdvisories(spans, modulePath, used[modulePath]) {
				add(p, "names %s, which may be a package of %s; it does not match that module", name, modulePath)
			}
		}

		for modulePath, versions := range used {
			base, suffix, _ := module.SplitPathVersion(modulePath)
			if suffix == "" {
				continue
			}
			major := suffix[1:] // "/v2" becomes "v2"
			for _, p := range x.unmatchedAdvisories(boundedIn(x.spans[base], major), modulePath, versions) {
				add(p, "names %s with versions of %s; it does not match that module", base, modulePath)
			}
		}
	}

	slices.SortFunc(matches, func(a, b NearMatch) int { return strings.Compare(a.Text, b.Text) })
	return slices.Compact(matches)
}

// moduleOf returns the longest module path in used that equals or could contain the given import
// path. It returns "" if there is none.
func moduleOf(name string, used map[string][]string) string {
	for m := name; m != "." && m != "/"; m = path.Dir(m) {
		if used[m] != nil && (m == name || names.IsInside(name, m)) {
			return m
		}
	}
	return ""
}

// unmatchedAdvisories returns the advisories that [Index.Match] does not report for the module,
// even though one of their version ranges in spans contains one of the given versions.
func (x *Index) unmatchedAdvisories(spans []span, modulePath string, versions []string) (missed []*packedAdvisory) {
	for _, s := range spans {
		isMissed := func(v string) bool {
			return s.contains(pointOf(v)) && !slices.Contains(x.Match(modulePath, v), s.advisory.unpack())
		}
		if slices.ContainsFunc(versions, isMissed) {
			missed = append(missed, s.advisory)
		}
	}
	return missed
}

// boundedIn returns the version ranges whose lower or upper bound has the given major version.
func boundedIn(spans []span, major string) []span {
	return slices.DeleteFunc(slices.Clone(spans), func(s span) bool {
		return semver.Major(s.from.version) != major && semver.Major(s.to.version) != major
	})
}

// Unreadable returns the IDs of the advisories with a malformed module path or version.
func (x *Index) Unreadable() (ids []string) {
	if x == nil {
		return nil
	}

	for _, u := range x.malformed {
		ids = append(ids, u.advisory.unpack().ID)
	}
	return slices.Compact(ids)
}

// EcosystemWarning describes the entries that are ignored although they seem to be about Go modules.
// It is empty if there are none.
func (x *Index) EcosystemWarning() string {
	if x == nil || x.misspelt == 0 {
		return ""
	}
	return fmt.Sprintf(`entries that are ignored because of their ecosystem: %d, such as %s; for a Go module, write "Go"`,
		x.misspelt, x.firstMisspelt)
}

// NearMatches calls [Index.NearMatches] on every feed and combines the results.
func (s *Feeds) NearMatches(used map[string][]string) (matches []NearMatch) {
	for _, source := range s.sources() {
		matches = append(matches, s.Index(source).NearMatches(used)...)
	}
	return matches
}
