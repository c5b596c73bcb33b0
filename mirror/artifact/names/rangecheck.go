package names

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// ParseRange parses a user-supplied version range. The empty string means all versions. It rejects
// likely mistakes, such as "v1.0.0-v1.2.0", which is a single prerelease and not an interval.
func ParseRange(s string) (Range, error) {
	r, err := StoredRange(s)
	if err != nil {
		return r, err
	}

	// Count the alternatives that consist only of "!=" comparisons. More than one is a mistake:
	// "!=v1.0.0 || !=v1.0.1" excludes nothing.
	excluding := 0
	for _, all := range r.alternatives {
		if !slices.ContainsFunc(all, func(c comparison) bool { return c.op != "!=" }) {
			excluding++
		}
		if err := r.checkAlternative(all); err != nil {
			return Range{}, fmt.Errorf("version range %.80q: %w", r.text, err)
		}
	}
	if excluding > 1 {
		return Range{}, fmt.Errorf(`version range %.80q: each alternative contains the versions that the other excludes; write it like "!=v1.0.0 !=v1.0.1"`,
			r.text)
	}

	return r, nil
}

var (
	commitOrDate = regexp.MustCompile(`^v\d{7,}\.?$`)
	twoVersions  = regexp.MustCompile(`^(v\d+\.\d+\.\d+)-v?(\d+\.\d+\.\d+)$`)
	pseudoLike   = regexp.MustCompile(`^v0\.0\.0-[0-9a-f]{7,40}$|^v0\.0\.0-\d{14}-|[-.]0\.\d{14}(-|$)`)
)

// checkAlternative returns an error if one of the "||" alternatives of a range probably does not
// mean what its author intended.
func (r Range) checkAlternative(comparisons []comparison) error {
	for i, a := range comparisons {
		rev, _ := module.PseudoVersionRev(a.version)
		bare := a.op == "=" && !strings.Contains(r.text, "="+a.version) // written without an operator
		ends := twoVersions.FindStringSubmatch(a.version)
		switch {
		case commitOrDate.MatchString(a.version):
			return fmt.Errorf("%s is a commit or a date; write a tag or a pseudo-version",
				strings.Trim(a.version, "v."))
		case bare && ends != nil:
			return fmt.Errorf(`that is one pre-release; write ">=%s <=v%s", or "=%s" if you mean it`,
				ends[1], ends[2], a.version)
		case bare && pseudoLike.MatchString(a.version) && len(rev) != 12:
			return fmt.Errorf("%s is not a whole pseudo-version, which has a time and 12 digits of the commit; copy it from go.mod",
				a.version)
		}

		for j, b := range comparisons {
			if i != j && a.clashesWith(b) {
				return fmt.Errorf("a version must meet both %s and %s; separate alternatives with ||", a, b)
			}
		}
	}

	return nil
}

// clashesWith reports whether it is pointless to combine c and o: one makes the other redundant, or
// no version meets both.
func (c comparison) clashesWith(o comparison) bool {
	switch {
	case c.op == "!=" || o.op == "!=":
		return false
	case c.op[0] == o.op[0]: // two lower bounds, two upper bounds, or two equalities
		return true
	case c.op != "=":
		return false
	case semver.IsValid(c.version): // an exact version cannot be narrowed further
		return true
	}

	// At this point c is a prefix such as "v1.4.". The other comparison is only useful if it
	// accepts some, but not all, of the versions with that prefix.
	missing := 3 - strings.Count(c.version, ".")
	low := c.version + strings.Repeat("0.", missing-1) + "0-0"
	high := c.version + strings.Repeat("999999999.", missing-1) + "999999999"
	return o.admits(low) == o.admits(high)
}

func (c comparison) String() string {
	return strings.TrimPrefix(c.op, "=") + strings.TrimSuffix(c.version, ".")
}

// Warning returns a message if r probably excludes versions by mistake. Otherwise it returns "".
func (r Range) Warning() string {
	for _, all := range r.alternatives {
		for _, c := range all {
			if c.op[0] == '>' && semver.Compare(c.version, "v0.0.0") == 0 {
				return fmt.Sprintf("%s excludes the pseudo-versions v0.0.0-…; to include them, leave it out", c)
			}
		}
	}
	return ""
}

// HasMajor reports whether r may contain any version with the given major version, such as v2.
func (r Range) HasMajor(major string) bool {
	for _, all := range r.alternatives {
		for _, c := range all {
			inMajor := semver.Major(strings.TrimSuffix(c.version, ".")) == major
			if inMajor && (c.op != "<" || semver.Compare(c.version, major+".0.0") > 0) {
				return true
			}
		}
	}

	// The range may also span the major version without mentioning it, so test both of its ends.
	return r.Contains(major+".0.0-0") || r.Contains(major+".999999999.0")
}
