// Package markdown renders untrusted GitHub Flavored Markdown as safe HTML. Like GitHub and Gitea, it
// also knows footnotes, alerts, emoji codes, YAML front matter and pictures for one colour scheme.
//
// The output of goldmark includes any raw HTML that the author wrote, so it is never sent as is. It
// is parsed again, and only allowlisted elements and attributes are kept (see sanitize.go). The
// result is well-formed, runs no scripts and loads nothing from other hosts. It cannot reuse the
// IDs or classes of the surrounding page.
package markdown

import (
	"bytes"
	"html/template"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/yuin/goldmark/v2/extension"
	"github.com/yuin/goldmark/v2/parser"
	"github.com/yuin/goldmark/v2/renderer/html"
)

// Options controls how a document is embedded in the surrounding page.
type Options struct {
	IDPrefix string // prefix for heading IDs, also applied to the links to them
	// Demote lowers each heading by one level, for use in a page that already has an <h1>.
	Demote bool

	// Link returns the URL for a relative reference, and Image the URL on this site for any
	// picture. Both return "" if there is none, and may be nil.
	Link, Image func(ref *url.URL) string

	// HighlightGo returns a block of Go code as safe HTML. If it is nil, code has no colours.
	HighlightGo func(code string) template.HTML
}

// Document is the result of rendering a text as HTML.
type Document struct {
	HTML     template.HTML
	Headings []Heading
	Plain    bool // the text exceeded a limit, so HTML shows it without formatting
}

// Heading is a heading of a Document.
type Heading struct {
	Level    int // the level in the source, before Options.Demote applies
	ID, Text string
}

// Limits for one document. Some inputs make goldmark use quadratic time or memory, and it does not
// support cancellation.
const (
	maxEmphasis = 15_000 // maximum number of emphasis delimiters (runs of *, _ or ~)
	// maxCells limits the number of table cells, estimated as the widest table's column count times
	// the number of lines.
	maxCells   = 200_000
	maxLabels  = 10_000  // maximum number of link reference definitions
	maxNesting = 100     // maximum depth of block quotes, lists, their items and footnotes
	maxHTML    = 4 << 20 // maximum size of the output, in bytes
	maxTime    = 2 * time.Second
)

var markdownParser = sync.OnceValue(func() parser.Parser {
	return parser.New(parser.WithExtensions(extension.NewLinkifyParser(), extension.NewStrikethroughParser(),
		extension.NewTaskListItemParser(), extension.NewTableParser(), extension.NewFootnoteParser()))
})

var htmlRenderer = sync.OnceValue(func() html.Renderer {
	return html.New(html.WithUnsafe(), html.WithExtensions(extension.NewStrikethroughHTMLRenderer(),
		extension.NewTaskListItemHTMLRenderer(),
		extension.NewFootnoteHTMLRenderer(extension.WithBacklinkTitle("Back to the text")),
		extension.NewTableHTMLRenderer(extension.WithTableCellAlignMethod(extension.TableCellAlignAttribute))))
})

// Render converts Markdown to sanitized HTML. The input should not exceed a few hundred kilobytes.
func Render(text string, o Options) Document {
	if raw, ok := convert(text); ok {
		if d, ok := sanitize(raw, o); ok {
			return d
		}
	}

	d := Plain(text)
	d.Plain = true
	return d
}

// Plain renders its input as preformatted text, without interpreting Markdown.
func Plain(text string) Document {
	return Document{HTML: template.HTML(`<pre class="plain">` + escape(text) + "</pre>")}
}

// isCostly reports whether parsing text could take too much time or memory. It checks in advance
// the limits that cannot be enforced once the parser is running.
func isCostly(text string) bool {
	var lines, columns, emphasis int
	for line := range strings.Lines(text) {
		lines++
		rest := strings.TrimLeft(line, " \t>|:-")
		if strings.TrimSpace(rest) == "" { // could be a table's delimiter row, such as |---|---|
			columns = max(columns, strings.Count(line, "|"))
		}
		emphasis += countEmphasis(line)
	}

	labels := strings.Count(text, "]:")
	return emphasis > maxEmphasis || lines*columns > maxCells || labels > maxLabels
}

// countEmphasis returns the number of runs of *, _ or ~ in a line.
func countEmphasis(line string) (runs int) {
	for i := range len(line) {
		c := line[i]
		isEmphasis := c == '*' || c == '_' || c == '~'
		if isEmphasis && (i == 0 || line[i-1] != c) {
			runs++
		}
	}
	return runs
}

// convert renders text as unsanitized HTML. It returns false if rendering fails, takes too long or
// produces too much output.
func convert(text string) (raw string, ok bool) {
	if isCostly(text) {
		return "", false
	}

	defer func() {
		if recover() != nil { // the text exceeds a limit, or the parser has a bug
			ok = false
		}
	}()

	var out limitedBuffer
	ctx := limitedContext{parser.NewContext(), time.Now().Add(maxTime)}
	table, body := cutFrontMatter(text)
	source := []byte(body)
	err := htmlRenderer().Render(&out, source, markdownParser().Parse(source, parser.WithContext(ctx)))
	return table + markAlerts(out.buffer.String()), err == nil
}

// limitedContext panics after its deadline or at too deep a nesting, to stop the parser. The parser
// calls its methods for each line, each new block and each possible link.
type limitedContext struct {
	parser.Context
	deadline time.Time
}

func (c limitedContext) check() {
	if time.Now().After(c.deadline) {
		panic("too slow")
	}
}

func (c limitedContext) Get(key parser.ContextKey) any {
	c.check()
	return c.Context.Get(key)
}

func (c limitedContext) OpenedBlocks() []parser.Block {
	c.check()
	blocks := c.Context.OpenedBlocks()
	if len(blocks) > maxNesting {
		panic("too deep")
	}
	return blocks
}

func (c limitedContext) IsInLinkLabel() bool {
	c.check()
	return c.Context.IsInLinkLabel()
}

// limitedBuffer panics if its size would exceed maxHTML. Returning an error would not stop
// goldmark, which ignores write errors.
type limitedBuffer struct{ buffer bytes.Buffer }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if b.buffer.Len()+len(p) > maxHTML {
		panic("too large")
	}
	return b.buffer.Write(p)
}
