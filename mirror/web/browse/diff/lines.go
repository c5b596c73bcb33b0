package diff

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"unicode"

	"github.com/aymanbagabas/go-udiff/lcs"

	"modmirror/mirror/web/browse"
)

const (
	maxFileLines = 250_000
	maxLineBytes = 1000 // longer lines are truncated
	contextLines = 3
)

// Limits bounds the input and output of one call to [Lines].
type Limits struct {
	Bytes int64 // maximum size of each version of the file
	Lines int   // maximum number of lines in the result
}

// Text is a line-by-line diff between two versions of a file.
type Text struct {
	Hunks            [][]Line
	Added, Removed   int   // total line counts, even if Hunks is truncated
	FromSize, ToSize int64 // file sizes in bytes
	Binary           bool
	TooLarge         bool // the file exceeds a limit and was not compared
	Cut              bool // Hunks was truncated
}

// Line is a line of a hunk. Its text shows control characters as their codes.
type Line struct {
	From, To int // old and new line numbers; 0 if the line is absent from that version
	Text     string
	Note     string // a remark on the line, such as "CRLF"
}

// Lines returns a line-by-line diff of the named file, which may be missing from one version.
func Lines(from, to *browse.Module, name string, limits Limits) (*Text, error) {
	old, _ := from.Stat(name)
	now, _ := to.Stat(name)
	t := &Text{FromSize: old.Size, ToSize: now.Size}
	if max(old.Size, now.Size) > limits.Bytes {
		t.TooLarge = true
		return t, nil
	}

	var lines [2][]string
	for i, m := range []*browse.Module{from, to} {
		data, err := m.ReadFile(name, limits.Bytes)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}

		t.Binary = bytes.IndexByte(data[:min(len(data), 8000)], 0) >= 0
		t.TooLarge = bytes.Count(data, []byte("\n")) > maxFileLines
		if t.TooLarge || t.Binary {
			return t, nil
		}
		lines[i] = slices.Collect(strings.Lines(string(data)))
	}

	t.addHunks(lines[0], lines[1], limits.Lines)
	return t, nil
}

// addHunks adds the differences between a and b with their context, in at most limit lines.
func (t *Text) addHunks(a, b []string, limit int) {
	budget := limit * 100 // also limit the total bytes, so that long lines cannot produce a huge page
	add := func(from, to int, text string) {
		if t.Cut || limit == 0 || budget < 0 {
			t.Cut = true
			return
		}

		l := newLine(from, to, text)
		t.Hunks[len(t.Hunks)-1] = append(t.Hunks[len(t.Hunks)-1], l)
		limit--
		budget -= len(l.Text)
	}

	edits := editsOf(a, b)
	shown := 0 // index of the next line to show from the old file
	for i, e := range edits {
		t.Removed += e.End - e.Start
		t.Added += e.ReplEnd - e.ReplStart
		if t.Cut {
			continue
		}

		// Add the context before the edit. After a gap, it starts a new hunk.
		if i == 0 || e.Start-contextLines > shown {
			t.Hunks = append(t.Hunks, nil)
			shown = max(e.Start-contextLines, 0)
		}
		for ; shown < e.Start; shown++ {
			add(shown+1, shown+1+e.ReplStart-e.Start, a[shown])
		}

		// Add the removed lines, and then the new ones.
		for ; shown < e.End; shown++ {
			add(shown+1, 0, a[shown])
		}
		for j := e.ReplStart; j < e.ReplEnd; j++ {
			add(0, j+1, b[j])
		}

		// Add the context after the edit.
		end := min(e.End+contextLines, len(a))
		if i+1 < len(edits) {
			end = min(end, edits[i+1].Start)
		}
		for ; shown < end; shown++ {
			add(shown+1, shown+1+e.ReplEnd-e.End, a[shown])
		}
	}
}

func newLine(from, to int, text string) Line {
	l := Line{From: from, To: to}
	text, ended := strings.CutSuffix(text, "\n")
	text, crlf := strings.CutSuffix(text, "\r")

	switch changed := from == 0 || to == 0; {
	case len(text) > maxLineBytes:
		l.Note = fmt.Sprintf("%d more bytes are not shown", len(text)-maxLineBytes)
		text = text[:maxLineBytes]
	case changed && !ended:
		l.Note = "no newline at the end"
	case changed && crlf:
		l.Note = "CRLF"
	}

	var b strings.Builder
	for _, r := range text { // an invalid byte becomes U+FFFD
		if r == '\t' || unicode.IsGraphic(r) {
			b.WriteRune(r)
		} else {
			// Escape invisible characters. U+202E, for example, would make a browser reorder the
			// code.
			fmt.Fprintf(&b, "‹%U›", r)
		}
	}
	l.Text = b.String()
	return l
}

// editsOf returns the edits that turn a into b. Package lcs stays fast on any input by giving up
// after 100 differences. To get good results for large diffs anyway, we first align the files on
// lines that are unique in both, as in Bram Cohen's patience diff. Then we run lcs on each gap.
func editsOf(a, b []string) (edits []lcs.Diff) {
	i, j := 0, 0
	for _, anchor := range append(anchorsOf(a, b), pair{len(a), len(b)}) {
		x, y := a[i:anchor.a], b[j:anchor.b]
		switch {
		case slices.Equal(x, y):
		case len(x) == 0, len(y) == 0, len(x) == 1 && len(y) == 1:
			edits = append(edits, lcs.Diff{Start: i, End: anchor.a, ReplStart: j, ReplEnd: anchor.b})
		default:
			for _, e := range lcs.DiffLines(x, y) {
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
			counts[line] = seen{c.inA, c.inB + 1, int32(j)}
		}
	}

	// Find a longest increasing subsequence. The elements of ends and previous are indexes in unique.
	var unique []pair
	var ends []int     // ends[n] is the last element of the best subsequence of length n+1 so far
	var previous []int // previous[k] is the line before unique[k] in its sequence, or -1
	for i, line := range a {
		c := counts[line]
		if c.inA != 1 || c.inB != 1 {
			continue
		}

		n, _ := slices.BinarySearchFunc(ends, int(c.indexB), func(end, j int) int { return unique[end].b - j })
		previous = append(previous, -1)
		if n > 0 {
			previous[len(unique)] = ends[n-1]
		}

		if n == len(ends) {
			ends = append(ends, 0)
		}
		ends[n] = len(unique)
		unique = append(unique, pair{i, int(c.indexB)})
	}

	anchors := make([]pair, len(ends))
	for n := len(ends) - 1; n >= 0; n-- {
		anchors[n] = unique[ends[n]]
		if n > 0 {
			ends[n-1] = previous[ends[n]]
		}
	}
	return anchors
}
