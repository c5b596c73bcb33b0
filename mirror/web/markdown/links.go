package markdown

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// This file holds the parts of the sanitizer that deal with links, images and link targets.

// writeLinkAttrs writes the attributes of an <a> tag. It omits href if the target is unsafe or
// unknown.
func (s *sanitizer) writeLinkAttrs(attrs map[string]string) {
	if name := cmp.Or(attrs["name"], attrs["id"]); name != "" {
		s.writeAttr("id", s.newID(slug(name)))
	}

	u, err := url.Parse(strings.TrimSpace(attrs["href"]))
	if err != nil || *u == (url.URL{}) {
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

// writeImage writes an <img> tag if this site can serve the image. Any other image is replaced by
// its description, which links to the image unless it is already inside a link.
func (s *sanitizer) writeImage(attrs map[string]string) {
	u, err := url.Parse(strings.TrimSpace(attrs["src"]))
	if err != nil {
		u = new(url.URL)
	}

	if u.Scheme == "" && u.Host == "" && s.Image != nil {
		if src := s.Image(u); src != "" {
			s.out = append(s.out, `<img loading="lazy"`...)
			s.writeAttr("src", src)
			s.writeAttr("alt", attrs["alt"])
			s.writeNumericAttrs(attrs, "width", "height")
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
	s.writeLinkAttrs(map[string]string{"href": attrs["src"]})
	s.out = append(s.out, ">"+label+"</a>"...)
}

// writeAnchor writes an empty span for an ID that the author assigned, so that links to it keep
// working.
func (s *sanitizer) writeAnchor(id string) {
	if id != "" {
		s.out = append(s.out, `<span id="`+escape(s.newID(slug(id)))+`"></span>`...)
	}
}

// Anchor converts a heading's URL fragment, as used on a git host, to the equivalent "#fragment" in
// the rendered document.
func Anchor(idPrefix, fragment string) string {
	return "#" + url.PathEscape(idPrefix+slug(strings.TrimPrefix(fragment, "user-content-")))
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
