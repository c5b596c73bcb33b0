package gomod

import (
	"slices"

	"golang.org/x/mod/semver"
)

// Retractions are the versions that a go.mod retracts. The zero value contains no version.
type Retractions []interval // sorted and disjoint

// interval is a range of versions that includes both ends.
type interval struct{ low, high string }

// Contains reports whether a version is retracted.
func (r Retractions) Contains(v string) bool {
	i, _ := slices.BinarySearchFunc(r, v, func(in interval, v string) int { return semver.Compare(in.high, v) })
	return i < len(r) && semver.Compare(r[i].low, v) <= 0
}

// Size returns the approximate memory usage of r in bytes.
func (r Retractions) Size() (bytes int64) {
	const overhead = 48 // estimated bytes per interval, besides the text of its versions
	for _, in := range r {
		bytes += int64(overhead + len(in.low) + len(in.high))
	}
	return bytes
}

// parseInterval parses the arguments of a retract directive: "v1.0.0" or "[ v1.0.0 , v1.1.0 ]".
// Further words are ignored.
func parseInterval(args []string) (r interval, ok bool) {
	inBrackets := len(args) >= 5 && args[0] == "[" && args[2] == "," && args[4] == "]"
	switch {
	case inBrackets:
		r = interval{args[1], args[3]}
	case len(args) == 0 || args[0] == "[" || args[0] == "(":
		return r, false
	default:
		r = interval{args[0], args[0]}
	}

	low, lowErr := unquote(r.low)
	high, highErr := unquote(r.high)
	return interval{low, high}, lowErr == nil && highErr == nil
}

// merge sorts intervals and joins those that overlap, so that Contains can use a binary search.
func merge(all []interval) (merged Retractions) {
	slices.SortFunc(all, func(a, b interval) int { return semver.Compare(a.low, b.low) })

	for _, r := range all {
		if semver.Compare(r.low, r.high) > 0 {
			continue // the interval is empty
		}

		last := len(merged) - 1
		switch {
		case last < 0 || semver.Compare(merged[last].high, r.low) < 0:
			merged = append(merged, r)
		case semver.Compare(merged[last].high, r.high) < 0:
			merged[last].high = r.high
		}
	}
	return merged
}
