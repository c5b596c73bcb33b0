package manual

import (
	"cmp"
	"html"
	"regexp"
	"strings"
	"sync"

	"modmirror/mirror/web/markdown"
)

// section is the text from one heading to the next.
type section struct {
	Page, Heading string
	Link          string // relative to /manual/

	passages []string // its paragraphs, list items, table rows and code blocks, without markup
	folded   string   // the section's titles and text in lower case, for searching
	links    int      // the number of links in the manual that lead to it
}

// sections returns the sections of all pages, in the order of the menu.
var sections = sync.OnceValue(func() []*section {
	ordered := []*page{pageNamed("")}
	for _, g := range menu() {
		ordered = append(ordered, g.Pages...)
	}
	return linkedSections(ordered)
})

// linkedSections splits the pages into sections, and counts the links to each section.
func linkedSections(pages []*page) (all []*section) {
	href := regexp.MustCompile(`href="(?:\./([^"#]+))?(#[^"]+)?"`)
	links := map[string]int{}
	for _, p := range pages {
		for _, m := range href.FindAllStringSubmatch(string(p.rendered().HTML), -1) {
			links[cmp.Or(m[1], p.Name)+m[2]]++
		}
	}

	for _, p := range pages {
		for i, s := range sectionsOf(p, p.rendered()) {
			s.links = links[s.Link]
			if i == 0 {
				s.links += links[p.Name] // links to the page as a whole
			}
			all = append(all, s)
		}
	}
	return all
}

// sectionsOf splits a page into sections. It works on the rendered HTML instead of the Markdown, so
// that the words and anchors match what the user sees.
func sectionsOf(p *page, d markdown.Document) (all []*section) {
	// In sanitized HTML, each "<" begins a tag, so regular expressions can find the tags reliably.
	heading := regexp.MustCompile(`(?s)<h[1-6]\b.*?</h[1-6]>`)
	passageEnd := regexp.MustCompile(`</(p|li|tr|pre)>`)
	nextCell := regexp.MustCompile(`(</t[dh]>\s*<t[dh]\b[^>]*>)+`)
	tag := regexp.MustCompile(`<[^>]*>`)

	bodies := heading.Split(string(d.HTML), -1)[1:]
	for i := range min(len(bodies), len(d.Headings)) {
		s := &section{Page: p.Title, Heading: d.Headings[i].Text, Link: p.Name + "#" + d.Headings[i].ID}
		body := nextCell.ReplaceAllString(bodies[i], " · ")
		for _, markup := range passageEnd.Split(body, -1) {
			text := html.UnescapeString(tag.ReplaceAllString(markup, ""))
			text = strings.Join(strings.Fields(text), " ")
			if text != "" {
				s.passages = append(s.passages, text)
			}
		}

		s.folded = fold(s.Page + "\n" + s.Heading + "\n" + strings.Join(s.passages, "\n"))
		all = append(all, s)
	}
	return all
}

// fold converts ASCII letters to lower case. Unlike strings.ToLower, it preserves byte offsets.
func fold(text string) string {
	b := []byte(text)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] += 'a' - 'A'
		}
	}
	return string(b)
}
