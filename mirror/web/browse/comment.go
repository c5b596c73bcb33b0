package browse

import (
	"go/doc/comment"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// A comment that exceeds maxComment or maxWord (in bytes) is shown as plain text, because
// go/doc/comment takes quadratic time on long words.
const (
	maxComment = 512 << 10
	maxWord    = 2000
	maxLinked  = 200 // maximum number of other packages that one page links to
)

// isDeprecated reports whether a comment has a deprecation notice (go.dev/wiki/Deprecated).
func isDeprecated(text string) bool {
	return strings.HasPrefix(text, "Deprecated:") || strings.Contains(text, "\n\nDeprecated:")
}

// comment writes a doc comment, and returns its headings.
func (r *renderer) comment(text string) (headings []*comment.Heading) {
	plain := len(text) > maxComment
	for word := range strings.FieldsSeq(text) {
		plain = plain || len(word) > maxWord
	}

	if plain {
		r.html(`<pre class="plain">`)
		r.text(text[:min(len(text), maxComment)])
		if len(text) > maxComment {
			r.html(" … (the rest is in the source)")
		}
		r.html("</pre>")
		return nil
	}

	for _, block := range r.parser.Parse(text).Content {
		if h, ok := block.(*comment.Heading); ok {
			headings = append(headings, h)
		}
		r.block(block)
	}
	return headings
}

// block writes a heading, paragraph, code block or list of a doc comment.
func (r *renderer) block(block comment.Block) {
	switch x := block.(type) {
	case *comment.Heading:
		r.html(`<h3`, r.id(x.DefaultID()), ` class="topic">`)
		r.inline(x.Text)
		r.html(permalink(x.DefaultID()), "</h3>\n")
	case *comment.Paragraph:
		if isDeprecated(plainText(x.Text[:min(len(x.Text), 1)])) {
			r.html(`<p class="notice warn">`)
		} else {
			r.html("<p>")
		}
		r.inline(x.Text)
		r.html("</p>\n")
	case *comment.Code:
		r.html("<pre>")
		r.text(x.Text)
		r.html("</pre>\n")
	case *comment.List:
		tag := "ul>"
		if x.Items[0].Number != "" {
			tag = "ol>"
		}

		r.html("<", tag)
		for _, item := range x.Items {
			if item.Number != "" {
				r.html(`<li value="`, escaper.Replace(item.Number), `">`)
			} else {
				r.html("<li>")
			}
			for _, b := range item.Content {
				r.block(b)
			}
			r.html("</li>")
		}
		r.html("</", tag, "\n")
	}
}

// inline writes text with its links. URLs other than HTTP and HTTPS are not linked.
func (r *renderer) inline(texts []comment.Text) {
	for _, t := range texts {
		switch x := t.(type) {
		case *comment.Link:
			u, err := url.Parse(x.URL)
			isWebLink := err == nil && (u.Scheme == "http" || u.Scheme == "https")
			if !isWebLink || r.Len() > maxMarkup {
				r.inline(x.Text)
				continue
			}
			r.html(`<a rel="nofollow noreferrer" href="`, escaper.Replace(u.String()), `">`)
			r.inline(x.Text)
			r.html("</a>")
		case *comment.DocLink:
			name := strings.TrimPrefix(x.Recv+"."+x.Name, ".")
			r.link(target{path: x.ImportPath, name: name}, plainText(x.Text))
		case comment.Plain:
			r.text(string(x))
		case comment.Italic:
			r.text(string(x))
		}
	}
}

// commentLine writes one line of a comment that appears inside a declaration, such as a field
// comment. It adds links but does not reformat the text.
func (r *renderer) commentLine(line string) {
	mayLink := strings.Contains(line, "://") || strings.Contains(line, "[")
	if !mayLink || len(line) > maxWord || r.isFull() {
		r.text(line)
		return
	}

	// The prefix "x " keeps the parser from reading the line as a heading, a list or code.
	for _, t := range r.parser.Parse("x " + line).Content[0].(*comment.Paragraph).Text {
		var start, label, end string
		switch x := t.(type) {
		case *comment.Link:
			label = plainText(x.Text)
		case *comment.DocLink:
			start, end = "[", "]"
			label = plainText(x.Text)
		}

		if before, after, found := strings.Cut(line, start+label+end); found && label != "" {
			r.text(before + start)
			r.inline([]comment.Text{t})
			line = end + after
		}
	}
	r.text(line)
}

// plainText returns the text of a heading or of a link.
func plainText(texts []comment.Text) (s string) {
	for _, t := range texts {
		if plain, ok := t.(comment.Plain); ok {
			s += string(plain)
		}
	}
	return s
}

// target is the destination of a link: an identifier in a package. An empty path refers to the
// current package, and an empty name to the package as a whole.
type target struct{ path, name string }

// link writes label as a link to t. For another package it writes a placeholder; see [Markup].
func (r *renderer) link(t target, label string) {
	anchor := ""
	if t.name != "" {
		anchor = "#" + escaper.Replace(t.name)
	}

	switch {
	case t.path == "" || t.path == r.Path:
		r.html(`<a href="#`, escaper.Replace(t.name), `">`)
		r.text(label)
		r.html("</a>")
	case r.addLinked(t.path):
		r.html(linkMark, t.path, partMark, anchor, partMark)
		r.text(label)
		r.html(linkMark)
	default:
		r.text(label)
	}
}

// addLinked adds a package to the list of those that the page links to. It returns false if the
// path is invalid or the list is full. The page must then not link to the package.
func (r *renderer) addLinked(importPath string) bool {
	if slices.Contains(r.linked, importPath) {
		return true
	}
	if len(r.linked) == maxLinked {
		return false
	}
	if len(importPath) > 300 || importPath == "C" || module.CheckImportPath(importPath) != nil {
		return false
	}

	r.linked = append(r.linked, strings.Clone(importPath))
	return true
}
