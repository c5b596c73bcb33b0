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
// The "v" may be left out. Versions are ordered as in go.dev/ref/mod#versions: a pre-release or
// pseudo-version comes before its release, and "+incompatible" is ignored. The zero Range contains
// every version.
type Range struct {
	text         string
	alternatives [][]comparison // a version must meet all comparisons of one alternative
	exact        []string       // the versions that are listed individually
}

// comparison is a single condition on a version, such as ">=v1.4.0". The operator is <, <=, >, >=,
// = or !=. With = and !=, version may be a prefix that ends in a dot, such as "v1.4.".
type comparison struct{ op, version string }

// StoredRange parses a range that was stored after [ParseRange] accepted it, possibly in another
// release. Its grammar must not change, because all nodes must interpret a policy the same way.
func StoredRange(s string) (Range, error) {
	r := Range{text: strings.Join(strings.Fields(s), " ")}
	if r.text == "" || r.text == "*" {
		return Range{}, nil
	}

	for part := range strings.SplitSeq(r.text, "||") {
		alternatives, err := parseAlternative(part)
		if err != nil {
			return Range{}, fmt.Errorf(`version range %.80q: %w; write it like ">=v1.4.0 <v1.4.3 || v2.0.1"`,
				r.text, err)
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

// parseAlternative parses the text between two "||". That is normally one alternative, but a plain
// list such as "v1.2.0, v1.2.5" yields a separate alternative for each version.
func parseAlternative(s string) ([][]comparison, error) {
	var comparisons []comparison
	for s = strings.Trim(s, " ,"); s != ""; s = strings.TrimLeft(s, " ,") {
		rest := strings.TrimLeft(s, "<>=!")
		op := s[:len(s)-len(rest)]
		rest = strings.TrimLeft(rest, " ")
		end := strings.IndexAny(rest+" ", " ,<>=!")

		c, err := parseComparison(op, rest[:end])
		if err != nil {
			return nil, err
		}
		comparisons = append(comparisons, c)
		s = rest[end:]
	}

	isPlainList := !slices.ContainsFunc(comparisons, func(c comparison) bool { return c.op != "=" })
	switch {
	case len(comparisons) == 0:
		return nil, errors.New("an alternative is empty")
	case isPlainList:
		return slices.Collect(slices.Chunk(comparisons, 1)), nil
	case len(comparisons) > 32:
		return nil, errors.New("more than 32 comparisons")
	}

	// Reject a range that matches no version. A policy rule with such a range would silently have
	// no effect.
	for _, a := range comparisons {
		for _, b := range comparisons {
			if a.contradicts(b) {
				return nil, fmt.Errorf("no version is both %s%s and %s%s", a.op, a.version, b.op, b.version)
			}
		}
	}

	return [][]comparison{comparisons}, nil
}

// contradicts reports whether c is a lower bound or an exact version that o rules out.
func (c comparison) contradicts(o comparison) bool {
	if c.op[0] == '>' && o.op[0] == '<' {
		overlap := c.admits(o.version) && o.admits(c.version)
		return !overlap && semver.Compare(c.version, o.version) >= 0
	}
	return c.op == "=" && semver.IsValid(c.version) && !o.admits(c.version)
}

func parseComparison(op, text string) (comparison, error) {
	v := "v" + strings.TrimPrefix(strings.TrimPrefix(text, "V"), "v")
	if op == "" || op == "==" {
		op = "="
	}
	if !slices.Contains([]string{"=", "!=", "<", "<=", ">", ">="}, op) {
		return comparison{}, fmt.Errorf("unknown operator %.10q", op)
	}

	// A short version, such as v1.4 or v1.4.x, has no patch number.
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

// admits reports whether version satisfies the comparison.
func (c comparison) admits(version string) bool {
	if strings.HasSuffix(c.version, ".") {
		return strings.HasPrefix(version, c.version) == (c.op == "=")
	}

	order := semver.Compare(version, c.version)
	switch {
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

// Exact returns the versions that r lists individually, without "+incompatible". The caller must
// not modify the slice.
func (r Range) Exact() []string { return r.exact }

// IsAll reports whether r is the zero Range, which contains every version.
func (r Range) IsAll() bool { return len(r.alternatives) == 0 }

// String returns the range as it was written, or "" for all versions.
func (r Range) String() string { return r.text }
