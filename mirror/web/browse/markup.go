package browse

import (
	"bytes"
	"fmt"
	"go/scanner"
	"go/token"
	"html/template"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Markup is safe HTML with placeholders for its links to other pages, which [Markup.Write] fills
// in. Nothing but those links depends on the user, so one cached Markup serves all users.
type Markup string

// These control characters delimit the placeholders in a Markup. Escaped text never contains them.
const (
	// linkMark appears before and after a link placeholder. Inside the placeholder, partMark
	// separates the import path, the "#anchor" and the link's HTML label.
	linkMark = "\x00"
	partMark = "\x01"
	// sourceMark is an empty placeholder, which is replaced by the URL in [Links.Source].
	sourceMark = linkMark + linkMark
)

// Links holds the URLs that replace the placeholders in a [Markup].
type Links struct {
	Source   string            // URL of the package's source directory, with a final slash
	Packages map[string]string // URLs by import path; a package without one is not linked
}

// Write writes the HTML in many small parts, so w should be buffered.
func (m Markup) Write(w io.StringWriter, links Links) (err error) {
	write := func(parts ...string) {
		for _, s := range parts {
			if err == nil {
				_, err = w.WriteString(s)
			}
		}
	}

	source := escaper.Replace(links.Source)
	for rest := string(m); rest != "" && err == nil; {
		text, after, found := strings.Cut(rest, linkMark)
		var link string
		link, rest, _ = strings.Cut(after, linkMark)
		importPath, link, _ := strings.Cut(link, partMark)
		anchor, label, _ := strings.Cut(link, partMark)

		url := links.Packages[importPath]
		switch {
		case found && importPath == "": // the placeholder is a sourceMark
			write(text, source)
		case url != "":
			write(text, `<a href="`, escaper.Replace(url), anchor, `">`, label, "</a>")
		default:
			write(text, label)
		}
	}
	return err
}

var escaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", `"`, "&#34;", linkMark, "", partMark, "")

// builder builds a Markup.
type builder struct {
	strings.Builder
	hasInvisible bool // the written text contains invisible characters
}

// html writes trusted HTML without escaping it.
func (b *builder) html(parts ...string) {
	for _, s := range parts {
		b.WriteString(s)
	}
}

// text escapes and writes untrusted text. It makes control characters and invalid UTF-8 visible.
func (b *builder) text(s string) {
	for s != "" {
		n := 0
		for n < len(s) && isPlainASCII(s[n]) {
			n++
		}
		_, _ = escaper.WriteString(b, s[:n]) // a Builder does not fail
		if n == len(s) {
			return
		}

		r, size := utf8.DecodeRuneInString(s[n:])
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(b, `\x%02X`, s[n])
		case r < ' ':
			b.WriteRune('␀' + r) // its symbol in the Unicode block "Control Pictures"
		case isInvisible(r):
			b.hasInvisible = true
			fmt.Fprintf(b, "<mark>%U</mark>", r)
		default:
			b.WriteRune(r)
		}
		s = s[n+size:]
	}
}

func isPlainASCII(c byte) bool { return c >= ' ' && c < 0x7f || c == '\n' || c == '\t' }

// isInvisible reports whether r can hide or reorder text.
func isInvisible(r rune) bool {
	if r == '\u200c' || r == '\u200d' {
		return false // these joiners are part of normal words and emoji
	}
	return unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp) || r == 0xfffe || r == 0xffff
}

// HighlightGo returns Go source as HTML with syntax highlighting. The source may be incomplete.
func HighlightGo(src string) template.HTML {
	var b builder
	b.code(src)
	return template.HTML(b.String())
}

// code writes Go source with syntax highlighting. No HTML element spans a line break.
func (b *builder) code(src string) { b.linkedCode(src, nil, b.text) }

// linkedCode is like code, but calls ident to write each identifier, and comment to write each line
// of a comment. ident may be nil.
func (b *builder) linkedCode(src string, ident, comment func(string)) {
	var s scanner.Scanner
	file := token.NewFileSet().AddFile("", -1, len(src))
	// Replace carriage returns with spaces. The scanner would drop them from its tokens, and the
	// loop below needs each token to be as long as its text in src.
	s.Init(file, bytes.ReplaceAll([]byte(src), []byte("\r"), []byte(" ")), nil, scanner.ScanComments)

	written := 0 // number of bytes of src written so far
	for pos, tok, lit := s.Scan(); tok != token.EOF; pos, tok, lit = s.Scan() {
		class := "" // the CSS class; identifiers have none
		switch {
		case tok == token.COMMENT:
			class = "c"
		case tok == token.STRING || tok == token.CHAR:
			class = "s"
		case tok.IsKeyword():
			class = "k"
		case tok == token.INT || tok == token.FLOAT || tok == token.IMAG:
			class = "n"
		case tok != token.IDENT || ident == nil:
			continue
		}

		start := file.Offset(pos)
		b.text(src[written:start])
		written = start + len(lit)
		if class == "" {
			ident(lit)
			continue
		}

		for line := range strings.Lines(src[start:written]) {
			text := strings.TrimSuffix(line, "\n")
			b.html(`<span class="`, class, `">`)
			if tok == token.COMMENT {
				comment(text)
			} else {
				b.text(text)
			}
			b.html("</span>", line[len(text):])
		}
	}

	b.text(src[written:])
}
