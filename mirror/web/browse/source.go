package browse

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode/utf8"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/textfile"
)

// PageLines is the number of lines on one page of a long file.
const PageLines = 10_000

const (
	maxLine      = 16 << 10 // lines are truncated to this many bytes
	maxPage      = 1 << 20  // once a page exceeds this many bytes, lines are truncated to maxShortLine
	maxShortLine = 200
	sniffLen     = 8000 // a NUL within these first bytes marks a binary file, as in git
)

// Source is one page of a file.
type Source struct {
	Binary      bool
	First, Last int      // line numbers; Last < First if the page is empty
	More        bool     // there is a next page
	Hidden      bool     // whether the text contains invisible or bidirectional control characters
	Notes       []string // messages about how the displayed text differs from the raw file
	Lines       Markup   // the HTML, with one element per line; line 12 has the ID "L12"
}

// Source returns a page of f. The first page is 1. The result is cached.
func (m *Module) Source(f File, page int) (*Source, error) {
	return cached(m, fmt.Sprint("source ", page, " ", f.Name), func() (*Source, int, error) {
		return m.readSource(f, page)
	})
}

// readSource implements Source without the cache. It also returns the result's size in bytes.
func (m *Module) readSource(f File, page int) (*Source, int, error) {
	s := &Source{First: (page-1)*PageLines + 1}
	r := m.Reader(f)
	defer r.Close()

	in := bufio.NewReaderSize(r, maxLine)
	head, _ := in.Peek(sniffLen) // any error recurs on the next read and is handled there
	if textfile.IsUTF16(head) {
		data, _ := m.ReadFile(f.Name, maxPage) // a file too large to decode is treated as binary
		if text, err := textfile.Decode(data); err == nil && text != "" {
			in = bufio.NewReaderSize(strings.NewReader(text), maxLine)
			head = nil // NUL bytes are normal in UTF-16, so skip the check for a binary file
			s.Notes = append(s.Notes, "The file is encoded in UTF-16.")
		}
	}

	s.Binary = bytes.IndexByte(head, 0) >= 0
	if s.Binary {
		return s, 0, nil
	}

	text, whole, err := s.readLines(in)
	if err != nil {
		return nil, 0, fmt.Errorf("read %q: %v: %w", f.Name, err, artifact.ErrDamaged)
	}
	s.render(text, whole && strings.HasSuffix(f.Name, ".go"))
	return s, len(s.Lines) + len(f.Name), nil
}

// readLines reads a file from its start, and returns the lines of the page that begins at s.First,
// each ending in a newline. It sets s.Last and s.More, and adds to s.Notes. The second result is
// false if any line was truncated.
func (s *Source) readLines(in *bufio.Reader) (text string, whole bool, err error) {
	var out []byte
	truncatedLines := 0
	crlf := false

	for s.Last < s.First+PageLines-1 {
		line, err := in.ReadSlice('\n')
		if len(line) == 0 && err == io.EOF {
			break
		}
		s.Last++
		crlf = crlf || bytes.HasSuffix(line, []byte("\r\n"))
		line = trimNewline(line)

		shown, size := len(line), len(line)
		if len(out) > maxPage {
			shown = min(shown, maxShortLine)
		}
		if s.Last >= s.First {
			out = append(out, line[:shown]...)
		}

		// Skip the rest of a line that is longer than the buffer.
		for err == bufio.ErrBufferFull {
			line, err = in.ReadSlice('\n')
			size += len(trimNewline(line))
		}
		if err != nil && err != io.EOF {
			return "", false, err
		}

		if s.Last < s.First {
			continue
		}
		if size > shown {
			truncatedLines++
			out = fmt.Appendf(out, " … (%d more bytes)", size-shown)
		}
		out = append(out, '\n')
	}

	_, err = in.Peek(1)
	s.More = err == nil
	if crlf {
		s.Notes = append(s.Notes, "Lines end with CRLF.")
	}
	if truncatedLines > 0 {
		note := fmt.Sprintf("Long lines are truncated (%d on this page). The raw file has all of them.", truncatedLines)
		s.Notes = append(s.Notes, note)
	} else if !utf8.Valid(out) {
		s.Notes = append(s.Notes, `Bytes that are not UTF-8 are shown like \xE9.`)
	}
	return string(out), truncatedLines == 0, nil
}

func trimNewline(line []byte) []byte {
	if rest, ok := bytes.CutSuffix(line, []byte("\n")); ok {
		return bytes.TrimSuffix(rest, []byte("\r"))
	}
	return line
}

// render sets s.Lines to the HTML for text, with line numbers and optional Go syntax highlighting.
func (s *Source) render(text string, highlight bool) {
	if s.First == 1 {
		text = strings.TrimPrefix(text, "\ufeff")
	}

	var lines, b builder
	if highlight && len(text) <= 2*maxPage {
		lines.code(text)
	} else {
		lines.text(text)
	}
	s.Hidden = lines.hasInvisible

	number := s.First
	for line := range strings.Lines(lines.String()) {
		n := strconv.Itoa(number)
		b.html(`<span id="L`, n, `"><a href="#L`, n, `" tabindex="-1">`, n, "</a>", line, "</span>")
		number++
	}
	s.Lines = Markup(b.String())
}
