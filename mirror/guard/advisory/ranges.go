package advisory

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/semver"
)

// This file converts the affected versions of an OSV entry into intervals (spans). OSV describes a
// range as a list of events. For example, "introduced 1.2.0" and "fixed 1.2.5" become the interval
// [v1.2.0, v1.2.5). A "last_affected" event gives an inclusive upper bound instead.

// spans returns the intervals of versions that the advisory affects. If ok is false, they may lack
// some affected versions.
func (a *affectedPackage) spans() (spans []span, ok bool) {
	custom := a.customSpans()

	// Like govulncheck, treat an entry that lists no versions as affecting all of them.
	if len(a.Versions) == 0 && len(a.Ranges) == 0 {
		allVersions := span{from: &point{}}
		return withCustom([]span{allVersions}, custom), true
	}

	spans, ok = spansOfRanges(a.Ranges)
	for _, v := range a.Versions {
		p, valid := parsePoint(v)
		ok = ok && valid
		if valid {
			spans = append(spans, span{from: &p, to: &p, inclusive: true})
		}
	}

	spans = withCustom(spans, custom)
	return spans, ok && len(spans) > 0
}

// customSpans returns the intervals in the entry's custom_ranges field, or nil if any of them is
// unusable. The Go vulnerability database uses this field for versions that its maintainers could
// not find in any module proxy.
func (a *affectedPackage) customSpans() []span {
	var specific struct {
		Ranges []versionRange `json:"custom_ranges"`
	}
	if len(a.Specific) == 0 || json.Unmarshal(a.Specific, &specific) != nil {
		return nil
	}

	spans, ok := spansOfRanges(specific.Ranges)
	endsAtGitDescribe := func(s span) bool { return s.to != nil && gitDescribeSuffix.MatchString(s.to.version) }
	if !ok || slices.ContainsFunc(spans, endsAtGitDescribe) {
		return nil
	}

	for i := range spans {
		spans[i].custom = true
	}
	slices.SortFunc(spans, func(a, b span) int { return a.from.compare(*b.from) })
	return spans
}

// gitDescribeSuffix matches versions produced by "git describe", such as v1.2.3-4-gabcdef0. Semver
// sorts such a version before v1.2.3, although it is a later commit.
var gitDescribeSuffix = regexp.MustCompile(`-\d+-g[0-9a-f]{7,}$`)

// withCustom combines an entry's regular intervals with those from its custom_ranges field. custom
// must be sorted.
//
// If the database cannot express a fix as a Go version, the regular interval has no upper bound. We
// close it with the first custom upper bound above its start, and add the later custom intervals.
//
// Custom intervals may use a different numbering than the module (17.0.7 for v0.17.7), so they are
// only partly trusted. They never replace the lower bound of a regular interval. Apart from the
// case above, a custom interval is added only if it has both bounds.
func withCustom(spans, custom []span) []span {
	for i, s := range spans {
		if s.to != nil {
			continue
		}
		first := slices.IndexFunc(custom, func(c span) bool { return c.to != nil && c.to.compare(*s.from) > 0 })
		if first >= 0 {
			spans[i] = custom[first]
			spans[i].from = s.from
			spans = append(spans, custom[first+1:]...)
		}
	}

	for _, c := range custom {
		if c.from.version != "" && c.to != nil && !slices.Contains(spans, c) {
			spans = append(spans, c)
		}
	}
	return spans
}

// spansOfRanges converts ranges to intervals, skipping ranges of git commits. If ok is false, the
// intervals may lack some affected versions.
func spansOfRanges(ranges []versionRange) (spans []span, ok bool) {
	ok = true
	for _, r := range ranges {
		if !strings.EqualFold(r.Type, "GIT") {
			more, exact := spansOf(r.Events)
			spans = append(spans, more...)
			ok = ok && exact && len(more) > 0
		}
	}
	return spans, ok
}

// step is a parsed event of an OSV version range, such as "introduced 1.2.0" or "fixed 1.2.5".
type step struct {
	at   point
	kind int
}

// The kinds of step. Steps at the same version are applied in this order.
const (
	stepFixed = iota
	stepIntroduced
	stepLastAffected
)

// stepsOf parses and sorts events. A version that is not valid semver, such as 9.6.0b1, is rounded
// in the direction that shrinks the interval, and exact is then false. If a version cannot be
// parsed at all, stepsOf returns no steps.
func stepsOf(events []event) (steps []step, exact bool) {
	exact = true
	for _, e := range events {
		byKind := [...]string{stepFixed: e.Fixed, stepIntroduced: e.Introduced, stepLastAffected: e.Last}
		for kind, v := range byKind {
			if v == "" {
				continue
			}
			// In OSV, "0" sorts before every version, even the pseudo-versions of v0.0.0.
			if v == "0" && kind == stepIntroduced {
				steps = append(steps, step{kind: kind})
				continue
			}
			if p, ok := parsePoint(v); ok {
				steps = append(steps, step{at: p, kind: kind})
				continue
			}

			release, ok := parsePoint(numericPrefix.FindString(v))
			if !ok {
				return nil, false
			}

			// The suffix "-0" gives the lowest prerelease of a version. For 9.6.0b1, an interval
			// thus starts at v9.6.1-0, or ends before v9.6.0-0.
			exact = false
			if kind == stepIntroduced {
				steps = append(steps, step{at: pointOf(nextPatch(release.version) + "-0"), kind: stepIntroduced})
			} else {
				steps = append(steps, step{at: pointOf(release.version + "-0"), kind: stepFixed})
			}
		}
	}

	slices.SortFunc(steps, func(a, b step) int { return cmp.Or(a.at.compare(b.at), a.kind-b.kind) })
	return steps, exact
}

// spansOf converts the events of one range, in any order, to intervals. If a version is not valid
// semver, exact is false and the intervals cover only versions that are certainly affected.
func spansOf(events []event) (spans []span, exact bool) {
	steps, exact := stepsOf(events)

	open := false // the last span has no end yet
	for i, s := range steps {
		fixesNothing := s.kind == stepFixed && !open
		switch {
		case fixesNothing && !exact:
			// A fix appears before its range has started. Rounding an invalid version can cause
			// this, so give up on the range.
			return nil, false
		case fixesNothing && i+1 < len(steps) && steps[i+1] == step{at: s.at, kind: stepIntroduced}:
			// The vulnerability was introduced and fixed in the same version, so no version is
			// affected. Keep the next event from starting a range.
			steps[i+1].kind = stepFixed
		case s.kind == stepIntroduced && !open:
			spans = append(spans, span{from: new(s.at)})
			open = true
		case s.kind != stepIntroduced && open:
			last := &spans[len(spans)-1]
			last.to = new(s.at)
			last.inclusive = s.kind == stepLastAffected
			open = false
		}
	}
	return spans, exact
}

// numericPrefix matches the major.minor.patch prefix of a version that is not valid semver, such as
// 2.0.0.beta.9, 9.6.0b1 or 0.9.1.3.
var numericPrefix = regexp.MustCompile(`^v?\d{1,9}\.\d{1,9}\.\d{1,9}`)

func nextPatch(release string) string {
	dot := strings.LastIndexByte(release, '.') + 1
	patch, _ := strconv.Atoi(release[dot:]) // cannot fail: numericPrefix allows at most 9 digits
	return release[:dot] + strconv.Itoa(patch+1)
}

var leadingZeros = regexp.MustCompile(`([v.])0+(\d)`)

// parsePoint parses a version leniently. It accepts 1.2.3, v1.2.3, go1.2.3, 1.2 and 19.03.9.
func parsePoint(s string) (point, bool) {
	if s == "" || len(s) > maxName {
		return point{}, false
	}

	v := "v" + strings.TrimLeft(strings.TrimPrefix(strings.TrimSpace(s), "go"), "vV")
	if !semver.IsValid(v) {
		v = leadingZeros.ReplaceAllString(v, "$1$2")
	}
	v = semver.Canonical(v)
	return pointOf(v), v != ""
}
