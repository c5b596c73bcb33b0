package names

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"
)

// Fingerprint recognizes the paths of a pattern without naming it. It matches all of them, and a few
// others. It can confirm a guess of the pattern, as a request to the mirror can.
type Fingerprint struct {
	// Shape has "?" for each literal character, and at most one "*" in each element. The shape of
	// *.corp/hr is *?????/??.
	Shape string `json:"shape"`
	Hash  string `json:"hash"` // of the literal characters in Shape

	// Inner stands for the longest text between two wildcards, such as "secret" in host/*secret*.
	// A site that ignores this field matches more paths, and never fewer.
	Inner HashedText `json:"inner,omitzero"`

	// Parents has the Hash of each proper prefix of Shape, the shortest first.
	Parents []string `json:"parents,omitempty"`

	// Overrides lists known patterns that seem to be exceptions to this one, because it matches
	// their text, but are not. For example, host/[ab]* overrides host/*.
	Overrides []string `json:"overrides,omitempty"`
}

// HashedText recognizes a text without naming it.
type HashedText struct {
	Length int    `json:"length"`
	Hash   string `json:"hash"`
}

// wildcards matches each part of a glob that is not a literal character.
var wildcards = regexp.MustCompile(charClass.String() + `|\\.|[*?]`)

// Fingerprint returns the fingerprint of p.
func (p Pattern) Fingerprint() Fingerprint {
	var shape, hashes []string
	var literal, inner string
	for _, elem := range p.elems {
		if elem == anyGit {
			elem = "*" // a canonical path lacks the suffix
		}

		texts := wildcards.Split(elem, -1)
		before, star, after := texts[0], "", ""
		if last := len(texts) - 1; last > 0 {
			star, after = "*", texts[last]
			for _, text := range texts[1:last] {
				if len(text) > len(inner) {
					inner = text
				}
			}
		}

		shape = append(shape, strings.Repeat("?", len(before))+star+strings.Repeat("?", len(after)))
		literal += before + after
		hashes = append(hashes, shortHash(literal))
	}

	last := len(hashes) - 1
	f := Fingerprint{Shape: strings.Join(shape, "/"), Hash: hashes[last], Parents: hashes[:last]}
	if inner != "" {
		f.Inner = HashedText{Length: len(inner), Hash: shortHash(inner)}
	}
	return f
}

// Match reports whether the pattern of f may match a module path.
func (f Fingerprint) Match(modulePath string) bool {
	path := Canonical(modulePath)
	return hasShape(path, strings.Split(f.Shape, "/"), f.Hash) && f.Inner.isIn(path)
}

// IsBelow reports whether a module path may be a parent of the paths that f matches. See
// [Pattern.IsBelow].
func (f Fingerprint) IsBelow(modulePath string) bool {
	shapes := strings.Split(f.Shape, "/")
	n := strings.Count(modulePath, "/") + 1
	if n > len(f.Parents) || n > len(shapes) {
		return false
	}
	return hasShape(Canonical(modulePath), shapes[:n], f.Parents[n-1])
}

// hasShape reports whether a path begins with elements of these shapes, whose literal characters
// have the given hash.
func hasShape(path string, shapes []string, hash string) bool {
	rest, literal := path, ""
	for _, shape := range shapes {
		var elem string
		elem, rest, _ = strings.Cut(rest, "/")

		before, after, hasStar := strings.Cut(shape, "*")
		spare := len(elem) - len(before) - len(after)
		if elem == "" || spare < 0 || spare > 0 && !hasStar {
			return false
		}
		literal += elem[:len(before)] + elem[len(elem)-len(after):]
	}
	return shortHash(literal) == hash
}

// isIn reports whether s may contain the text. Every string contains the zero HashedText.
func (h HashedText) isIn(s string) bool {
	if h.Length <= 0 {
		return true
	}

	for end := h.Length; end <= len(s); end++ {
		if shortHash(s[end-h.Length:end]) == h.Hash {
			return true
		}
	}
	return false
}

func shortHash(s string) string {
	sum := sha256.Sum256([]byte(s))
	return fmt.Sprintf("%x", sum[:2])
}
