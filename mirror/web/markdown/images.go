package markdown

import (
	"cmp"
	"net/url"
	"path"
	"strings"

	"modmirror/mirror/base/printable"
)

// This file holds the parts of the sanitizer that deal with pictures and other media.

const maxLabel = 60 // maximum length of a label that is taken from a URL

// writeImage writes an <img> tag if this site can serve the image, and a label otherwise.
func (s *sanitizer) writeImage(attrs map[string]string) {
	src := s.imageURL(attrs["src"])
	if src == "" {
		s.writeLabel(attrs)
		return
	}

	s.out = append(s.out, `<img loading="lazy"`...)
	s.writeAttr("src", src)
	if alt := attrs["alt"]; alt == "" && s.isIn("a") {
		s.writeAttr("alt", describe(attrs)) // a screen reader needs a name for the link
	} else {
		s.writeAttr("alt", alt)
	}
	s.writeClasses(alignClass(attrs), schemeClass(attrs["src"]))
	s.writeTitle(attrs)
	s.writeNumericAttrs(attrs, "width", "height")
	s.out = append(s.out, "/>"...)
}

// imageURL returns the URL at which this site serves a picture, or "".
func (s *sanitizer) imageURL(src string) string {
	u, err := url.Parse(strings.TrimSpace(src))
	if err != nil || s.Image == nil {
		return ""
	}
	return s.Image(u)
}

// writeMedia handles <source>, <video> and <audio>. A recording becomes a label.
func (s *sanitizer) writeMedia(name string, attrs map[string]string) {
	if name == "source" && s.innermost().name == "picture" {
		s.writeSource(attrs)
	} else if attrs["src"] != "" {
		s.writeLabel(attrs)
	}
}

// writeSource writes an alternative of a <picture>, such as the one for the dark scheme, if this
// site can serve it. Of several resolutions, as in "a.png 1x, b.png 2x", it keeps the first.
func (s *sanitizer) writeSource(attrs map[string]string) {
	first, _, _ := strings.Cut(attrs["srcset"], ",")
	first, _, _ = strings.Cut(strings.TrimSpace(first), " ")
	src := s.imageURL(first)
	if src == "" {
		return
	}

	s.out = append(s.out, "<source"...)
	s.writeAttr("srcset", src)
	s.writeAttr("media", attrs["media"])
	s.writeNumericAttrs(attrs, "width", "height")
	s.out = append(s.out, "/>"...)
}

// writeLabel writes the description of a picture that the page does not show. The label links to
// the picture, unless it is already inside a link.
func (s *sanitizer) writeLabel(attrs map[string]string) {
	isLinked := s.isIn("a")
	if !isLinked {
		s.out = append(s.out, "<a"...)
		s.writeLinkAttrs(map[string]string{"href": attrs["src"]})
		s.writeClasses(schemeClass(attrs["src"]))
		s.out = append(s.out, '>')
	}

	s.out = append(s.out, "<span"...)
	s.writeClasses("image", schemeClass(attrs["src"]))
	s.out = append(s.out, ">"+escape(describe(attrs))+"</span>"...)

	if !isLinked {
		s.out = append(s.out, "</a>"...)
	}
}

// describe returns the author's words for a picture, or else its host. The file name of a remote
// picture is often a hash, so only a local one is described by that name.
func describe(attrs map[string]string) string {
	for _, name := range []string{"alt", "title"} {
		words := strings.TrimSpace(attrs[name])
		if words != "" && !isURL(words) { // some editors repeat the URL as the alt text
			return words
		}
	}

	u, err := url.Parse(strings.TrimSpace(attrs["src"]))
	if err != nil {
		return "image"
	}

	name := u.Hostname()
	if name == "" && path.Ext(u.Path) != "" {
		name = path.Base(u.Path)
	}
	return printable.Truncate(strings.ToValidUTF8(cmp.Or(name, "image"), "\ufffd"), maxLabel)
}

// isURL reports whether a text is nothing but the URL of another site.
func isURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Host != "" && !strings.Contains(text, " ")
}

// schemeClass returns the class for a picture or link whose URL limits it to one colour scheme,
// or "".
func schemeClass(ref string) string {
	_, fragment, _ := strings.Cut(strings.TrimSpace(ref), "#")
	switch fragment {
	case "gh-dark-mode-only":
		return "only-dark"
	case "gh-light-mode-only":
		return "only-light"
	}
	return ""
}
