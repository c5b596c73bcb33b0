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

// spans returns the affected intervals. If ok is false, they may lack some affected versions.
func (a *affected) spans() (spans []span, ok bool) {
	custom := a.customSpans()
	if len(a.Versions) == 0 && len(a.Ranges) == 0 { // all versions, as for govulncheck
		return withCustom([]span{{from: &point{}}}, custom), true
	}

	spans, ok = spansOfRanges(a.Ranges)
	for _, v := range a.Versions {
		p, valid := parsePoint(v)
		if ok = ok && valid; valid {
			spans = append(spans, span{from: &p, to: &p, closed: true})
		}
	}

	spans = withCustom(spans, custom)
	return spans, ok && len(spans) > 0
}

// customSpans returns the intervals of custom_ranges, or nil unless all can be read. The Go
// vulnerability database uses this field for versions that its authors found in no module proxy.
func (a *affected) customSpans() []span {
	var specific struct {
		Ranges []versionRange `json:"custom_ranges"`
	}
	if len(a.Specific) == 0 || json.Unmarshal(a.Specific, &specific) != nil {
		return nil
	}

	spans, ok := spansOfRanges(specific.Ranges)
	isDescribed := func(s span) bool { return s.to != nil && described.MatchString(s.to.version) }
	if !ok || slices.ContainsFunc(spans, isDescribed) {
		return nil
	}

	for i := range spans {
		spans[i].custom = true
	}
	slices.SortFunc(spans, func(a, b span) int { return a.from.compare(*b.from) })
	return spans
}

// described matches the output of "git describe". It sorts before its tag, but is a later commit.
var described = regexp.MustCompile(`-\d+-g[0-9a-f]{7,}$`)

// withCustom combines the intervals of an entry with its custom ones, which are sorted.
//
// If the database cannot name a fix in Go's terms, its range has no end. The custom intervals then
// take over from their first end on. They may count in other numbers than the module does (17.0.7
// for v0.17.7), so they clear no lower version, and add an interval only if it has both bounds.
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

func spansOfRanges(ranges []versionRange) (spans []span, ok bool) {
	ok = true
	for _, r := range ranges {
		if !strings.EqualFold(r.Type, "GIT") {
			more, exact := spansOf(r.Events)
			spans, ok = append(spans, more...), ok && exact && len(more) > 0
		}
	}
	return spans, ok
}

// spansOf evaluates the events of one range, which may be in any order. If a version is odd, exact
// is false, and the spans have only versions that are certainly affected.
func spansOf(events []event) (spans []span, exact bool) {
	const fixed, introduced, last = 0, 1, 2 // their order at one version
	type step struct {
		at   point
		kind int
	}
	var steps []step
	exact = true
	for _, e := range events {
		for kind, v := range [...]string{fixed: e.Fixed, introduced: e.Introduced, last: e.Last} {
			if v == "" {
				continue
			}
			if v == "0" && kind == introduced { // before v0.0.0 and its pseudo-versions
				steps = append(steps, step{kind: kind})
			} else if p, ok := parsePoint(v); ok {
				steps = append(steps, step{p, kind})
			} else if release, ok := parsePoint(numbers.FindString(v)); !ok {
				return nil, false
			} else if exact = false; kind == introduced {
				steps = append(steps, step{pointOf(nextPatch(release.version) + "-0"), introduced})
			} else {
				steps = append(steps, step{pointOf(release.version + "-0"), fixed})
			}
		}
	}

	slices.SortFunc(steps, func(a, b step) int { return cmp.Or(a.at.compare(b.at), a.kind-b.kind) })
	open := false
	for i, s := range steps {
		switch {
		case s.kind == fixed && !open && !exact: // the guessed start of the interval lies behind its end
			return nil, false
		case s.kind == fixed && !open && i+1 < len(steps) && steps[i+1] == step{s.at, introduced}:
			steps[i+1].kind = fixed // an empty interval
		case s.kind == introduced && !open:
			spans, open = append(spans, span{from: new(s.at)}), true
		case s.kind != introduced && open:
			spans[len(spans)-1].to, spans[len(spans)-1].closed, open = new(s.at), s.kind == last, false
		}
	}
	return spans, exact
}

// numbers matches the release in an odd version, such as 2.0.0.beta.9, 9.6.0b1 or 0.9.1.3.
var numbers = regexp.MustCompile(`^v?\d{1,9}\.\d{1,9}\.\d{1,9}`)

func nextPatch(release string) string {
	dot := strings.LastIndexByte(release, '.') + 1
	patch, _ := strconv.Atoi(release[dot:]) // the regexp bounds its length
	return release[:dot] + strconv.Itoa(patch+1)
}

var leadingZeros = regexp.MustCompile(`([v.])0+(\d)`)

// parsePoint accepts 1.2.3, v1.2.3, go1.2.3, 1.2 and 19.03.9.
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
