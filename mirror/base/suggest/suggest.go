// Package suggest finds the name that a user has mistyped.
package suggest

import "strings"

// Similar returns " (did you mean NAME?)" for a mistyped word, or "" if no name is close.
func Similar(word string, names []string) string {
	var best string
	bestDistance := min(3, len(word)/2+1) // a name must be closer than this to be suggested
	for _, name := range names {
		if len(word) > len(name)+bestDistance {
			continue
		}
		if d := distance(strings.ToLower(word), strings.ToLower(name)); d < bestDistance {
			best, bestDistance = name, d
		}
	}

	if best == "" {
		return ""
	}
	return " (did you mean " + best + "?)"
}

// distance returns the Levenshtein distance between a and b, comparing bytes rather than runes.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}

	for i := range len(a) {
		diagonal := row[0]
		row[0]++
		for j := range len(b) {
			substitution := diagonal
			if a[i] != b[j] {
				substitution++
			}
			insertion := row[j] + 1
			deletion := row[j+1] + 1

			diagonal = row[j+1]
			row[j+1] = min(substitution, insertion, deletion)
		}
	}
	return row[len(b)]
}
