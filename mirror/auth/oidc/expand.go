package oidc

import (
	"regexp"
	"slices"
	"strings"
)

// ClaimInPattern matches a claim in a pattern of [Rule.Read], such as {groups}.
var ClaimInPattern = regexp.MustCompile(`\{[^{}\s,]+\}`)

// maxExpanded bounds the number of patterns that expand returns.
const maxExpanded = 4096

// expand returns a pattern for each value of the claims in pattern:
//
//	gitlab.example.com/{groups}   "groups":["shop","lib/go"]   gitlab.example.com/shop, gitlab.example.com/lib/go
//
// It skips a value that is not a plain path, so that no value widens the right.
func expand(pattern string, claims map[string]any) (patterns []string) {
	at := ClaimInPattern.FindStringIndex(pattern)
	if at == nil {
		return []string{pattern}
	}

	endings := expand(pattern[at[1]:], claims)
	for _, value := range valuesOf(claims, pattern[at[0]+1:at[1]-1]) {
		text := strings.TrimPrefix(textOf(value), "/") // Keycloak writes /shop/backend
		if !isPlainPath(text) {
			continue
		}
		for _, ending := range endings[:min(len(endings), maxExpanded-len(patterns))] {
			patterns = append(patterns, pattern[:at[0]]+text+ending)
		}
	}

	return patterns
}

// plainElement matches an element of a module path that has no leading, trailing or repeated dots.
var plainElement = regexp.MustCompile(`^[\w~-]+(\.[\w~-]+)*$`)

// isPlainPath reports whether a value, as part of a pattern, matches only itself. Patterns ignore
// the suffix .git, so a group "hr.git" would read the modules of "hr".
func isPlainPath(text string) bool {
	for element := range strings.SplitSeq(text, "/") {
		if !plainElement.MatchString(element) || strings.HasSuffix(strings.ToLower(element), ".git") {
			return false
		}
	}
	return len(text) <= 255
}

// withoutCovered removes repeated patterns, and those below another one. GitLab lists every
// subgroup of a person's groups, and a token has limited room.
func withoutCovered(patterns []string) []string {
	all, seen := map[string]bool{}, map[string]bool{}
	for _, p := range patterns {
		all[p] = true
	}

	return slices.DeleteFunc(patterns, func(p string) bool {
		for i := range len(p) {
			if p[i] == '/' && all[p[:i]] {
				return true
			}
		}

		repeated := seen[p]
		seen[p] = true
		return repeated
	})
}
