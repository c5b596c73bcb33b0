package markdown

import (
	"cmp"
	"fmt"
	"html"
	"html/template"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"
)

func set(words string) map[string]bool {
	m := map[string]bool{}
	for w := range strings.FieldsSeq(words) {
		m[w] = true
	}
	return m
}

// Elements in the kept set are allowed. Elements in the dropped set are removed along with their
// contents. For other elements, only the tags are removed.
var (
	kept = set("a b blockquote caption code dd del details div dl dt em h1 h2 h3 h4 h5 h6 i ins kbd li ol p pre " +
		"s samp strong sub summary sup table tbody td tfoot th thead tr ul var")
	dropped = set("iframe math noscript object script select style svg template textarea title")
)

// parents maps elements such as <li> to the elements that they must be nested in. Anywhere else,
// such a tag could make the browser close an element of the surrounding page.
var parents = map[string]map[string]bool{
	"li": set("ul ol"), "dd": set("dl"), "dt": set("dl"), "summary": set("details"),
	"caption": set("table"), "thead": set("table"), "tbody": set("table"), "tfoot": set("table"),
	"tr": set("table thead tbody tfoot"), "td": set("tr"), "th": set("tr"),
}

const maxDepth = 100 // maximum nesting depth of elements

// Parsing HTML with regular expressions is safe here, even where a browser would parse differently,
// because no input is copied to the output unescaped. A conforming tokenizer such as x/net/html
// would treat everything after a stray "<title>" as text.
var (
	tagPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^<(/?)([a-zA-Z][a-zA-Z0-9-]*)((?:[^<>"']|"[^"<]*"|'[^'<]*')*)>`)
	})
	attrPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`([^\s"'=/]+)(?:\s*=\s*(?:"([^"]*)"|'([^']*)'|(\S+)))?`)
	})
	alertPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^\[!(NOTE|TIP|IMPORTANT|WARNING|CAUTION)\]`)
	})
	numberOnly = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[0-9]{1,4}%?$`)
	})
)

// sanitizer writes the allowed parts of some HTML.
type sanitizer struct {
	Options
	out      []byte
	open     []string        // the open elements, the innermost last
	skipping string          // the element whose contents are being skipped, if any
	unclosed map[string]bool // elements known to have no end tag in the remaining input
	ids      map[string]int  // how often each anchor is used
	headings []Heading

	// headingAt is the offset in s.out at which the current heading's id attribute will be
	// inserted, once its text is known. It is 0 outside a heading.
	headingAt   int
	headingText strings.Builder
}

func sanitize(raw string, o Options) Document {
	s := &sanitizer{Options: o, unclosed: map[string]bool{}, ids: map[string]int{}}
	for raw != "" && len(s.out) < maxHTML {
		raw = s.next(raw)
	}
	s.closeFrom(0)
	return Document{HTML: template.HTML(s.out), Headings: s.headings}
}

// next handles the text, comment or tag at the start of raw, and returns the rest.
func (s *sanitizer) next(raw string) string {
	if strings.HasPrefix(raw, "<!--") {
		_, rest, _ := strings.Cut(raw[2:], "-->")
		return rest
	}

	end := len(raw)
	if i := strings.IndexByte(raw[1:], '<'); i >= 0 {
		end = i + 1
	}
	m := tagPattern().FindStringSubmatch(raw[:end])
	if m == nil {
		s.text(html.UnescapeString(raw[:end]))
		return raw[end:]
	}

	switch name, isEnd := strings.ToLower(m[2]), m[1] != ""; {
	case s.skipping != "":
		if isEnd && name == s.skipping {
			s.skipping = ""
		}
	case isEnd:
		s.end(name)
	case dropped[name]:
		if !strings.HasSuffix(m[3], "/") && s.isClosed(name, raw) {
			s.skipping = name
		}
	default:
		s.start(name, attributes(m[3]))
	}
	return raw[len(m[0]):]
}

// isClosed reports whether rest contains an end tag for the named element. A stray "<title>"
// without one is probably just prose, and must not swallow the rest of the document. Negative
// results are cached to avoid repeated scans.
func (s *sanitizer) isClosed(name, rest string) bool {
	s.unclosed[name] = s.unclosed[name] ||
		!strings.Contains(rest, "</"+name+">") && !strings.Contains(rest, "</"+strings.ToUpper(name)+">")
	return !s.unclosed[name]
}

func attributes(text string) map[string]string {
	attrs := map[string]string{}
	for _, m := range attrPattern().FindAllStringSubmatch(text, 20) {
		attrs[strings.ToLower(m[1])] = html.UnescapeString(m[2] + m[3] + m[4])
	}
	return attrs
}

// escape returns text as HTML, without the control characters that XML forbids.
func escape(text string) string {
	return html.EscapeString(strings.Map(func(c rune) rune {
		isControl := c < ' ' && c != '\n' && c != '\t'
		if isControl || c == 0xfffe || c == 0xffff {
			return -1
		}
		return c
	}, text))
}

func (s *sanitizer) text(text string) {
	if s.skipping != "" {
		return
	}

	if m := alertPattern().FindStringSubmatch(text); m != nil && slices.Contains(s.open, "blockquote") {
		s.out = append(s.out, "<strong>"+m[1]+"</strong><br/>"...)
		text = text[len(m[0]):]
	}

	s.out = append(s.out, escape(text)...)
	if s.headingAt != 0 {
		s.headingText.WriteString(text)
	}
}

func (s *sanitizer) start(name string, attrs map[string]string) {
	switch name {
	case "br", "hr":
		s.out = fmt.Appendf(s.out, "<%s/>", name)
	case "img":
		s.image(attrs)
	case "input":
		if _, checked := attrs["checked"]; checked {
			s.text("☑")
		} else if attrs["type"] == "checkbox" {
			s.text("☐")
		}
	case "center":
		name, attrs["align"] = "div", "center"
	}

	if !kept[name] || len(s.open) >= maxDepth || !s.makeRoomFor(name) {
		s.anchor(attrs["id"])
		return
	}

	s.open = append(s.open, name)
	s.out = append(s.out, "<"+s.tagOf(name)...)
	if levelOf(name) > 0 {
		s.headingAt = len(s.out)
	}

	if align := strings.ToLower(attrs["align"]); align == "center" || align == "right" {
		s.attribute("class", "align-"+align)
	}
	s.numbers(attrs, "colspan", "rowspan", "start")
	if _, open := attrs["open"]; open && name == "details" {
		s.attribute("open", "open")
	}
	if name == "a" {
		s.link(attrs)
	}

	s.out = append(s.out, '>')
	if name != "a" {
		s.anchor(attrs["id"])
	}
}

// anchor writes an empty span for an ID that the author assigned, so that links to it keep working.
func (s *sanitizer) anchor(id string) {
	if id != "" {
		s.out = append(s.out, `<span id="`+escape(s.newID(slug(id)))+`"></span>`...)
	}
}

// Anchor converts a heading's URL fragment, as used on a git host, to the equivalent "#fragment" in
// the rendered document.
func Anchor(idPrefix, fragment string) string {
	return "#" + url.PathEscape(idPrefix+slug(strings.TrimPrefix(fragment, "user-content-")))
}

// makeRoomFor closes any elements that the given start tag implicitly closes, such as a previous
// <li>. It reports whether the tag is allowed at this position.
func (s *sanitizer) makeRoomFor(name string) bool {
	if allowed := parents[name]; allowed != nil {
		for i, parent := range slices.Backward(s.open) {
			if allowed[parent] {
				s.closeFrom(i + 1)
				return true
			}
		}
		return false
	}

	if name == "a" || name == "p" {
		s.end(name)
	}
	return levelOf(name) == 0 || s.headingAt == 0
}

func (s *sanitizer) attribute(name, value string) {
	s.out = fmt.Appendf(s.out, ` %s="%s"`, name, escape(value))
}

func (s *sanitizer) numbers(attrs map[string]string, names ...string) {
	for _, name := range names {
		if value := strings.TrimSuffix(attrs[name], "px"); numberOnly().MatchString(value) {
			s.attribute(name, value)
		}
	}
}

func (s *sanitizer) end(name string) {
	if name == "center" {
		name = "div"
	}
	for i, open := range slices.Backward(s.open) {
		if open == name {
			s.closeFrom(i)
			return
		}
	}
}

// closeFrom closes the elements in s.open[depth:], innermost first.
func (s *sanitizer) closeFrom(depth int) {
	for _, name := range slices.Backward(s.open[depth:]) {
		if level := levelOf(name); level > 0 {
			h := Heading{Level: level, Text: strings.TrimSpace(s.headingText.String())}
			h.ID = s.newID(slug(h.Text))
			s.out = slices.Insert(s.out, s.headingAt, []byte(` id="`+escape(h.ID)+`"`)...)
			s.headings = append(s.headings, h)
			s.headingAt = 0
			s.headingText.Reset()
		}
		s.out = append(s.out, "</"+s.tagOf(name)+">"...)
	}
	s.open = s.open[:depth]
}

// levelOf returns the level of a heading, or 0 for another element.
func levelOf(name string) int {
	switch name {
	case "h1", "h2", "h3", "h4", "h5", "h6":
		return int(name[1] - '0')
	}
	return 0
}

func (s *sanitizer) tagOf(name string) string {
	if level := levelOf(name); level > 0 && s.Demote {
		return "h" + strconv.Itoa(min(level+1, 6))
	}
	return name
}

// slug returns the anchor that GitHub gives a heading.
func slug(text string) string {
	return strings.Map(func(c rune) rune {
		switch {
		case c == ' ':
			return '-'
		case c == '-', c == '_', unicode.IsLetter(c), unicode.IsDigit(c):
			return unicode.ToLower(c)
		}
		return -1
	}, text)
}

func (s *sanitizer) newID(slug string) string {
	slug = cmp.Or(slug, "section")
	s.ids[slug]++
	if s.ids[slug] > 1 {
		slug += "-" + strconv.Itoa(s.ids[slug]-1)
	}
	return s.IDPrefix + slug
}

func (s *sanitizer) link(attrs map[string]string) {
	if name := cmp.Or(attrs["name"], attrs["id"]); name != "" {
		s.attribute("id", s.newID(slug(name)))
	}

	switch u, err := url.Parse(strings.TrimSpace(attrs["href"])); {
	case err != nil || *u == url.URL{}:
	case isRemote(u):
		s.attribute("href", u.String())
		s.attribute("rel", "nofollow noreferrer")
	case u.Scheme != "" || u.Host != "":
	case u.Path == "":
		s.attribute("href", Anchor(s.IDPrefix, u.Fragment))
	case s.Link != nil:
		if to := s.Link(u); to != "" {
			s.attribute("href", to)
		}
	}
}

// isRemote reports whether u is a safe link to another site. As a side effect, it sets the scheme
// of a "//host" URL to https.
func isRemote(u *url.URL) bool {
	if u.Scheme == "" && u.Host != "" {
		u.Scheme = "https"
	}
	return u.Scheme == "mailto" || (u.Scheme == "http" || u.Scheme == "https") && u.Host != ""
}

// image writes an <img> tag if this site can serve the image. Any other image is replaced by its
// description, which links to the image unless it is already inside a link.
func (s *sanitizer) image(attrs map[string]string) {
	u, err := url.Parse(strings.TrimSpace(attrs["src"]))
	if err != nil {
		u = new(url.URL)
	}

	if u.Scheme == "" && u.Host == "" && s.Image != nil {
		if src := s.Image(u); src != "" {
			s.out = append(s.out, `<img loading="lazy"`...)
			s.attribute("src", src)
			s.attribute("alt", attrs["alt"])
			s.numbers(attrs, "width", "height")
			s.out = append(s.out, "/>"...)
			return
		}
	}

	description := cmp.Or(strings.TrimSpace(attrs["alt"]), attrs["title"], "image")
	label := `<span class="image">` + escape(description) + "</span>"
	if slices.Contains(s.open, "a") {
		s.out = append(s.out, label...)
		return
	}

	s.out = append(s.out, "<a"...)
	s.link(map[string]string{"href": attrs["src"]})
	s.out = append(s.out, ">"+label+"</a>"...)
}
