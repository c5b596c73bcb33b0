package names

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// Pattern is a glob in the syntax of GOPRIVATE, which matches a module path or a prefix of it
// (go.dev/ref/mod#environment-variables). Matching ignores case, escapes and ".git" suffixes.
type Pattern struct {
	text  string   // the pattern as it was written
	elems []string // the elements in canonical form
	glob  bool     // whether any element contains a wildcard
}

// anyGit is the one pattern element whose ".git" suffix is never stripped, because the remaining
// "*" would match everything.
const anyGit = "*" + gitSuffix

const wildcard = `*?[\`

// Compile parses text. Unlike [ParsePattern], it accepts a pattern that no module can match. A
// trailing "/**" is allowed but has no effect, because a pattern always matches the paths below it
// too.
func Compile(text string) (Pattern, error) {
	s := strings.ToLower(strings.TrimSuffix(strings.TrimSuffix(text, "/"), "/**"))
	p := Pattern{text: text, elems: strings.Split(s, "/"), glob: isGlob(s)}

	for i, elem := range p.elems {
		if _, err := path.Match(elem, ""); err != nil || elem == "" || strings.Contains(elem, ",") {
			return Pattern{}, fmt.Errorf("%.100q is not a pattern as in GOPRIVATE", text)
		}
		if i > 0 && elem != anyGit {
			p.elems[i] = stem(elem)
		}
	}
	return p, nil
}

// String returns the pattern in its original letter case.
func (p Pattern) String() string { return p.text }

// Len returns the number of slash-separated elements in the pattern.
func (p Pattern) Len() int { return len(p.elems) }

// IsGlob reports whether the pattern has a wildcard.
func (p Pattern) IsGlob() bool { return p.glob }

// Prefix returns the pattern's leading elements that have no wildcard, in the form of [Canonical].
// For Example.com/Team/*/api, it returns example.com/team.
func (p Pattern) Prefix() string {
	n := slices.IndexFunc(p.elems, isGlob)
	if n < 0 {
		n = len(p.elems)
	}
	return strings.Join(p.elems[:n], "/")
}

func isGlob(elem string) bool { return strings.ContainsAny(elem, wildcard) }

// Path is a module path that [Fold] has normalized, so that it can be matched against many patterns
// without repeating that work.
type Path string

// Fold prepares a module path for [Pattern.Matches], by converting it to lower case and removing
// its "!" escapes.
func Fold(modulePath string) Path { return Path(fold(modulePath)) }

// Match reports whether p matches a module path or a prefix of it.
func (p Pattern) Match(modulePath string) bool { return p.Matches(Fold(modulePath)) }

// Matches is like [Pattern.Match], but takes a path returned by [Fold].
func (p Pattern) Matches(modulePath Path) bool {
	n, _ := p.walk(modulePath)
	return n > 0 && n == len(p.elems)
}

// IsBelow reports whether p can match paths below a module path, but not that path itself. For
// example, the pattern host/team/* is below host/team.
func (p Pattern) IsBelow(modulePath Path) bool {
	n, ended := p.walk(modulePath)
	return ended && n < len(p.elems)
}

// walk returns the number of leading path elements that match p, and whether they make up the whole
// path.
func (p Pattern) walk(modulePath Path) (n int, ended bool) {
	rest, more := string(modulePath), true
	for ; more && n < len(p.elems); n++ {
		var elem string
		elem, rest, more = strings.Cut(rest, "/")
		glob := p.elems[n]
		if n > 0 && glob != anyGit {
			elem = stem(elem)
		}

		if glob == elem || glob == "*" {
			continue
		}
		if !p.glob {
			return n, false
		}
		if ok, _ := path.Match(glob, elem); !ok {
			return n, false
		}
	}

	return n, !more
}

// Narrower reports whether p is more specific than o. A trailing "*" counts for less than a
// literal element, because it only requires the path to be longer. For example:
//
//   - host/hr is narrower than host/*/*, which is narrower than host.
//   - Neither host/hr nor host/*/docs is narrower than the other.
func (p Pattern) Narrower(o Pattern) bool {
	return p.within(o) && (len(p.elems) > len(o.elems) || !o.within(p))
}

// Same reports whether p and o match the same paths.
func (p Pattern) Same(o Pattern) bool {
	return len(p.elems) == len(o.elems) && p.within(o) && o.within(p)
}

// within reports whether o matches every path that p matches, ignoring any trailing "*" elements in
// o. For example, host/hr is within host/*/*, although that pattern requires three elements.
func (p Pattern) within(o Pattern) bool {
	for i, glob := range o.elems {
		if strings.Trim(glob, "*") == "" {
			continue // matches any element
		}
		if i >= len(p.elems) || !covers(glob, p.elems[i]) {
			return false
		}
	}
	return true
}

// charClass matches a character class in a glob, such as [a-f].
var charClass = regexp.MustCompile(`\[(\\.|[^\]\\])*\]`)

// covers reports whether the first glob matches everything that the second one matches. It returns
// false if it cannot decide.
func covers(glob, other string) bool {
	if glob == other || glob == "*" {
		return true
	}

	if strings.Contains(other, "[") {
		other = charClass.ReplaceAllString(other, "?")
	}

	// Below, path.Match treats the second glob as plain text. That would give false positives: "a?"
	// matches the text "a*", but not everything that "a*" matches. The same goes for character
	// classes, so rule out both cases first.
	if isGlob(other) && strings.Contains(glob, "[") {
		return false
	}
	if strings.Contains(other, "*") && strings.Contains(glob, "?") {
		return false
	}

	ok, _ := path.Match(glob, other)
	return ok
}

// Intersect returns a pattern for the paths that both p and o match. It returns false if there are
// none, or if two corresponding elements overlap only partly, as a* and *b do.
func (p Pattern) Intersect(o Pattern) (Pattern, bool) {
	if len(p.elems) < len(o.elems) {
		p, o = o, p
	}
	for i, elem := range o.elems {
		if !covers(elem, p.elems[i]) && !covers(p.elems[i], elem) {
			return Pattern{}, false
		}
	}

	elems := slices.Clone(p.elems)
	for i, elem := range o.elems {
		if covers(elems[i], elem) {
			elems[i] = elem
		}
	}
	return Pattern{text: strings.Join(elems, "/"), elems: elems, glob: slices.ContainsFunc(elems, isGlob)}, true
}

// Examples returns some valid module paths that p matches. If there are none, p matches no module.
// It replaces the wildcards with arbitrary text, such as "zq".
func (p Pattern) Examples() (paths []string) {
	for _, fill := range []string{"zq", "7", ""} {
		elems := slices.Clone(p.elems)
		for i, elem := range elems {
			elem = charClass.ReplaceAllStringFunc(elem, classMember)
			if i == 0 && !strings.Contains(elem, ".") {
				elem = strings.Replace(elem, "*", "zq.example", 1)
			}
			elems[i] = strings.NewReplacer("*", fill, "?", "q", `\`, "").Replace(elem)
		}

		// Paths such as example.com/v1 and gopkg.in/user are not valid module paths, but paths
		// below them are. So also try the path with one more element.
		for _, s := range []string{strings.Join(elems, "/"), strings.Join(elems, "/") + "/zq.v1"} {
			if module.CheckPath(s) == nil && p.Match(s) {
				paths = append(paths, s)
			}
		}
	}

	return paths
}

// classMember returns a character that is in a class such as [a-f] and is valid in a path. If there
// is none, it returns the class.
func classMember(class string) string {
	for _, c := range "qabcdefghijklmnoprstuvwxyz0123456789-_.~" {
		if ok, _ := path.Match(class, string(c)); ok {
			return string(c)
		}
	}
	return class
}

// MayOverlap reports whether a path may exist that both p and o match. Unlike [Pattern.Intersect],
// it returns true if it cannot decide.
func (p Pattern) MayOverlap(o Pattern) bool {
	for i := range min(len(p.elems), len(o.elems)) {
		a, b := p.elems[i], o.elems[i]
		bothGlobs := isGlob(a) && isGlob(b)
		undecidable := bothGlobs || a == anyGit || b == anyGit
		if !undecidable && !covers(a, b) && !covers(b, a) {
			return false
		}
	}
	return true
}
