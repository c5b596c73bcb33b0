package diff

import (
	"slices"

	"github.com/aymanbagabas/go-udiff/lcs"
)

// editsOf returns the edits that turn a into b. Package lcs stays fast on any input by giving up
// after 100 differences. To get good results for large diffs anyway, we first align the files on
// lines that are unique in both, as in Bram Cohen's patience diff. Then we run lcs on each gap.
func editsOf(a, b []string) (edits []lcs.Diff) {
	i, j := 0, 0 // where the current gap starts in a and in b
	for _, anchor := range append(anchorsOf(a, b), pair{a: len(a), b: len(b)}) {
		gapA, gapB := a[i:anchor.a], b[j:anchor.b]
		switch {
		case slices.Equal(gapA, gapB):
			// This gap needs no edit.
		case len(gapA) == 0, len(gapB) == 0, len(gapA) == 1 && len(gapB) == 1:
			edits = append(edits, lcs.Diff{Start: i, End: anchor.a, ReplStart: j, ReplEnd: anchor.b})
		default:
			for _, e := range lcs.DiffLines(gapA, gapB) {
				e.Start, e.End = i+e.Start, i+e.End
				e.ReplStart, e.ReplEnd = j+e.ReplStart, j+e.ReplEnd
				edits = append(edits, e)
			}
		}
		i, j = anchor.a+1, anchor.b+1
	}
	return edits
}

// pair holds the indexes of the same line in the old and the new file.
type pair struct{ a, b int }

// anchorsOf returns the lines on which to align two files. It considers lines that occur exactly
// once in each file, and picks the longest sequence that is in the same order in both.
func anchorsOf(a, b []string) []pair {
	type seen struct{ inA, inB, indexB int32 }
	counts := make(map[string]seen, len(a))
	for _, line := range a {
		counts[line] = seen{inA: counts[line].inA + 1}
	}
	for j, line := range b {
		if c, ok := counts[line]; ok {
			counts[line] = seen{inA: c.inA, inB: c.inB + 1, indexB: int32(j)}
		}
	}

	var unique []pair
	for i, line := range a {
		c := counts[line]
		if c.inA == 1 && c.inB == 1 {
			unique = append(unique, pair{a: i, b: int(c.indexB)})
		}
	}
	return longestIncreasing(unique)
}

// longestIncreasing returns a longest subsequence of pairs in which the field b increases.
func longestIncreasing(pairs []pair) []pair {
	// Among the pairs seen so far that end an increasing subsequence of length n+1, ends[n] is the
	// pair with the smallest b. Both ends and previous hold indexes into pairs.
	var ends []int
	var previous []int // previous[k] comes before pairs[k] in its subsequence, or is -1
	for k, p := range pairs {
		n, _ := slices.BinarySearchFunc(ends, p.b, func(end, j int) int { return pairs[end].b - j })
		previous = append(previous, -1)
		if n > 0 {
			previous[k] = ends[n-1]
		}

		if n == len(ends) {
			ends = append(ends, 0)
		}
		ends[n] = k
	}

	// Follow the longest subsequence back from its end.
	anchors := make([]pair, len(ends))
	for n := len(ends) - 1; n >= 0; n-- {
		anchors[n] = pairs[ends[n]]
		if n > 0 {
			ends[n-1] = previous[ends[n]]
		}
	}
	return anchors
}
