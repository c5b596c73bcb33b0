package diff

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"unicode"

	"modmirror/mirror/web/browse"
)

const (
	maxFileLines = 250_000
	maxLineBytes = 1000 // longer lines are truncated
	contextLines = 3
	sniffLen     = 8000 // a NUL within these first bytes marks a binary file, as in git
	noLine       = 0    // the line number of a line that is absent from one version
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

// Line is a line of a hunk. Invisible characters in Text are replaced by their code points, as in
// ‹U+202E›.
type Line struct {
	From, To int // old and new line numbers; 0 if the line is absent from that version
	Text     string
	Note     string // a remark on the line, such as "CRLF"
}

// Lines returns a line-by-line diff of the named file, which may be missing from one version.
func Lines(from, to *browse.Module, name string, limits Limits) (*Text, error) {
	oldFile, _ := from.Stat(name)
	newFile, _ := to.Stat(name)
	t := &Text{FromSize: oldFile.Size, ToSize: newFile.Size}
	if max(oldFile.Size, newFile.Size) > limits.Bytes {
		t.TooLarge = true
		return t, nil
	}

	var lines [2][]string
	for i, m := range []*browse.Module{from, to} {
		data, err := m.ReadFile(name, limits.Bytes)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}

		t.Binary = bytes.IndexByte(data[:min(len(data), sniffLen)], 0) >= 0
		t.TooLarge = bytes.Count(data, []byte("\n")) > maxFileLines
		if t.TooLarge || t.Binary {
			return t, nil
		}
		lines[i] = slices.Collect(strings.Lines(string(data)))
	}

	t.addHunks(lines[0], lines[1], limits.Lines)
	return t, nil
}

// addHunks adds the differences between two files with their context, in at most limit lines.
func (t *Text) addHunks(oldLines, newLines []string, limit int) {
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

	edits := editsOf(oldLines, newLines)
	next := 0 // index of the next line to show from the old file
	for i, edit := range edits {
		t.Removed += edit.End - edit.Start
		t.Added += edit.ReplEnd - edit.ReplStart
		if t.Cut {
			continue
		}

		// Add the context before the edit. After a gap, it starts a new hunk.
		if i == 0 || edit.Start-contextLines > next {
			t.Hunks = append(t.Hunks, nil)
			next = max(edit.Start-contextLines, 0)
		}
		for ; next < edit.Start; next++ {
			add(next+1, next+1+edit.ReplStart-edit.Start, oldLines[next])
		}

		// Add the removed lines, and then the new ones.
		for ; next < edit.End; next++ {
			add(next+1, noLine, oldLines[next])
		}
		for j := edit.ReplStart; j < edit.ReplEnd; j++ {
			add(noLine, j+1, newLines[j])
		}

		// Add the context after the edit.
		end := min(edit.End+contextLines, len(oldLines))
		if i+1 < len(edits) {
			end = min(end, edits[i+1].Start)
		}
		for ; next < end; next++ {
			add(next+1, next+1+edit.ReplEnd-edit.End, oldLines[next])
		}
	}
}

func newLine(from, to int, text string) Line {
	l := Line{From: from, To: to}
	text, ended := strings.CutSuffix(text, "\n")
	text, crlf := strings.CutSuffix(text, "\r")

	changed := from == noLine || to == noLine
	switch {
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
