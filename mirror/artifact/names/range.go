package names

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/mod/semver"
)

// Range is a set of versions, as people write it in policies and queries:
//
//	v1.4.1                 one version
//	>=v1.4.0 <v1.4.3       all comparisons must hold; a comma may separate them
//	v1.2.0 || >=v2.0.0     any alternative
//	v1.2.0, v1.2.5         any of these versions
//	v1.4  v1.4.x  v1.4.*   every version that begins with v1.4.
//	*                      every version
//
// The "v" may be left out. The order is that of go.dev/ref/mod#versions: a pre-release or
// pseudo-version comes before its release, and "+incompatible" is ignored. The zero Range contains
// every version.
type Range struct {
	text         string
	alternatives [][]comparison
	exact        []string
}

// comparison has one of the operators <, <=, >, >=, = and !=. With the last two, version may be a prefix that ends in a dot.
type comparison struct{ op, version string }

// StoredRange parses a range that [ParseRange] of any release has accepted. Its grammar must not change,
// because all nodes of a cluster must read a policy alike.
func StoredRange(s string) (Range, error) {
	r := Range{text: strings.Join(strings.Fields(s), " ")}
	if r.text == "" || r.text == "*" {
		return Range{}, nil
	}

	for part := range strings.SplitSeq(r.text, "||") {
		alternatives, err := parseAlternative(part)
		if err != nil {
			return Range{}, fmt.Errorf(`version range %.80q: %w; write it like ">=v1.4.0 <v1.4.3 || v2.0.1"`, r.text, err)
		}
		r.alternatives = append(r.alternatives, alternatives...)
	}

	for _, all := range r.alternatives {
		if c := all[0]; len(all) == 1 && c.op == "=" && semver.IsValid(c.version) {
			r.exact = append(r.exact, semver.Canonical(c.version))
		}
	}

	return r, nil
}

// parseAlternative returns one alternative, or one for each version of a plain list.
func parseAlternative(s string) ([][]comparison, error) {
	var all []comparison
	for s = strings.Trim(s, " ,"); s != ""; s = strings.TrimLeft(s, " ,") {
		rest := strings.TrimLeft(s, "<>=!")
		op := s[:len(s)-len(rest)]
		rest = strings.TrimLeft(rest, " ")
		end := strings.IndexAny(rest+" ", " ,<>=!")

		c, err := parseComparison(op, rest[:end])
		if err != nil {
			return nil, err
		}
		all, s = append(all, c), rest[end:]
	}

	switch {
	case len(all) == 0:
		return nil, errors.New("an alternative is empty")
	case !slices.ContainsFunc(all, func(c comparison) bool { return c.op != "=" }):
		return slices.Collect(slices.Chunk(all, 1)), nil
	case len(all) > 32:
		return nil, errors.New("more than 32 comparisons")
	}

	// Refuse a range that matches nothing: its rule would only appear to protect.
	for _, a := range all {
		for _, b := range all {
			bounds := a.op[0] == '>' && b.op[0] == '<' && !(a.admits(b.version) && b.admits(a.version)) && semver.Compare(a.version, b.version) >= 0
			if bounds || a.op == "=" && semver.IsValid(a.version) && !b.admits(a.version) {
				return nil, fmt.Errorf("no version is both %s%s and %s%s", a.op, a.version, b.op, b.version)
			}
		}
	}

	return [][]comparison{all}, nil
}

func parseComparison(op, text string) (comparison, error) {
	v := "v" + strings.TrimPrefix(strings.TrimPrefix(text, "V"), "v")
	if op == "" || op == "==" {
		op = "="
	}
	if !slices.Contains([]string{"=", "!=", "<", "<=", ">", ">="}, op) {
		return comparison{}, fmt.Errorf("unknown operator %.10q", op)
	}
	if short := strings.TrimRight(v, ".xX*"); semver.IsValid(short) && strings.Count(short, ".") < 2 {
		switch op {
		case "=", "!=":
			return comparison{op, short + "."}, nil
		case "<=", ">": // the go command refuses these too
			return comparison{}, fmt.Errorf("%s%s is ambiguous without a patch number", op, short)
		}
		v = short
	}

	if !semver.IsValid(v) {
		return comparison{}, fmt.Errorf("%.80q is not a version", text)
	}
	return comparison{op, v}, nil
}

func (c comparison) admits(version string) bool {
	if strings.HasSuffix(c.version, ".") {
		return strings.HasPrefix(version, c.version) == (c.op == "=")
	}

	switch order := semver.Compare(version, c.version); {
	case c.op == "!=":
		return order != 0
	case order < 0:
		return c.op[0] == '<'
	case order > 0:
		return c.op[0] == '>'
	}
	return strings.HasSuffix(c.op, "=")
}

// Contains reports whether a canonical version is in the range.
func (r Range) Contains(version string) bool {
	for _, all := range r.alternatives {
		if !slices.ContainsFunc(all, func(c comparison) bool { return !c.admits(version) }) {
			return true
		}
	}
	return r.IsAll()
}

// Exact returns the versions that r names one by one, without "+incompatible". The caller must not
// change the slice.
func (r Range) Exact() []string { return r.exact }

// IsAll reports whether r is the zero Range.
func (r Range) IsAll() bool { return len(r.alternatives) == 0 }

// String returns the range as it was written, or "" for all versions.
func (r Range) String() string { return r.text }
