package markdown

import (
	"cmp"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode"
)

// This file holds the parts of the sanitizer that deal with links and their targets.

// writeLinkAttrs writes the attributes of an <a> tag. It omits href if the target is unsafe or
// unknown.
func (s *sanitizer) writeLinkAttrs(attrs map[string]string) {
	if name := cmp.Or(attrs["name"], attrs["id"]); name != "" {
		s.writeAttr("id", s.newID(anchorName(name)))
	}

	href := strings.TrimSpace(attrs["href"])
	u, err := url.Parse(href)
	if err != nil || href == "" {
		return
	}

	if u.Scheme == "" && u.Host != "" { // a URL of the form "//host/path"
		u.Scheme = "https"
	}

	switch {
	case isRemote(u):
		s.writeAttr("href", u.String())
		s.writeAttr("rel", "nofollow noreferrer")
	case u.Scheme != "" || u.Host != "":
		return // any other absolute URL, such as "javascript:...", may be unsafe
	case u.Path == "":
		s.writeAttr("href", Anchor(s.IDPrefix, u.Fragment))
	case s.Link != nil:
		if to := s.Link(u); to != "" {
			s.writeAttr("href", to)
		}
	}
}

// isRemote reports whether u is a safe link to another site.
func isRemote(u *url.URL) bool {
	return u.Scheme == "mailto" || (u.Scheme == "http" || u.Scheme == "https") && u.Host != ""
}

// writeAnchor writes an empty span for an ID that the author assigned, so that links to it keep
// working.
func (s *sanitizer) writeAnchor(id string) {
	if id != "" {
		s.out = append(s.out, `<span id="`+escape(s.newID(anchorName(id)))+`"></span>`...)
	}
}

// startAnchors returns the targets of "#", "#top" and "#readme". At a git host, these lead to the
// start of the document, unless the author has used the name.
func (s *sanitizer) startAnchors() string {
	if s.IDPrefix == "" {
		return "" // the document is the whole page, whose start the browser knows
	}

	anchors := `<span class="start" id="` + escape(s.IDPrefix) + `">`
	for _, name := range []string{"top", "readme"} {
		if s.ids[name] == 0 {
			anchors += `<span id="` + escape(s.IDPrefix+name) + `"></span>`
		}
	}
	return anchors + "</span>"
}

// Anchor converts a heading's URL fragment, as used on a git host, to the equivalent "#fragment" in
// the rendered document.
func Anchor(idPrefix, fragment string) string {
	return "#" + url.PathEscape(idPrefix+anchorName(fragment))
}

// footnoteID matches the IDs that goldmark gives footnotes and the references to them.
var footnoteID = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^fn(ref[0-9]*)?:[0-9]+$`)
})

// anchorName returns the spelling that an ID and the links to it share.
func anchorName(name string) string {
	if footnoteID().MatchString(name) {
		return name // without the colon, "fnref1:1" and "fnref:11" would be the same
	}
	return slug(strings.TrimPrefix(name, "user-content-"))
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

// newID returns an element ID for a slug. As on GitHub, repeated slugs get the suffixes "-1", "-2"
// and so on.
func (s *sanitizer) newID(slug string) string {
	slug = cmp.Or(slug, "section")
	s.ids[slug]++
	if s.ids[slug] > 1 {
		slug += "-" + strconv.Itoa(s.ids[slug]-1)
	}
	return s.IDPrefix + slug
}
