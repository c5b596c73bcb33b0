package oidc

import (
	"regexp"
	"slices"
	"strings"
)

// ClaimInPattern matches a claim placeholder in a pattern of [Rule.Read], such as {groups}.
var ClaimInPattern = regexp.MustCompile(`\{[^{}\s,]+\}`)

// maxExpanded bounds the number of patterns that expand returns.
const maxExpanded = 4096

// expand replaces the {claim} placeholders in pattern, and returns one pattern per claim value:
//
//	pattern  gitlab.example.com/{groups}
//	claims   {"groups": ["shop", "lib/go"]}
//	result   gitlab.example.com/shop, gitlab.example.com/lib/go
//
// Values that are not plain paths are skipped, so that a value such as "*" cannot widen access.
func expand(pattern string, claims map[string]any) (patterns []string) {
	at := ClaimInPattern.FindStringIndex(pattern)
	if at == nil {
		return []string{pattern}
	}

	start, end := at[0], at[1]
	claim := pattern[start+1 : end-1] // without the braces
	endings := expand(pattern[end:], claims)
	for _, value := range valuesOf(claims, claim) {
		text := strings.TrimPrefix(textOf(value), "/") // Keycloak sends values such as "/shop/backend"
		if !isPlainPath(text) {
			continue
		}
		for _, ending := range endings[:min(len(endings), maxExpanded-len(patterns))] {
			patterns = append(patterns, pattern[:start]+text+ending)
		}
	}

	return patterns
}

// plainElement matches an element of a module path that has no leading, trailing or repeated dots.
var plainElement = regexp.MustCompile(`^[\w~-]+(\.[\w~-]+)*$`)

// isPlainPath reports whether text matches only itself when inserted into a pattern. It rejects the
// suffix ".git" because patterns ignore it: a group named "hr.git" would gain access to the modules
// of the group "hr".
func isPlainPath(text string) bool {
	for element := range strings.SplitSeq(text, "/") {
		if !plainElement.MatchString(element) || strings.HasSuffix(strings.ToLower(element), ".git") {
			return false
		}
	}
	return len(text) <= 255
}

// withoutCovered removes duplicate patterns, and patterns such as a/b whose parent is also listed.
// GitLab sends every subgroup of a person's groups, so the redundant patterns could otherwise
// exceed the size limit of the person's token.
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
