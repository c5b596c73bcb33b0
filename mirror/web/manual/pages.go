package manual

import (
	"io/fs"
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"

	"modmirror"
	"modmirror/mirror/web/markdown"
)

// page is one file of the manual.
type page struct {
	Name, Title string // Name is "" for README.md, and "access" for docs/access.md
	file, text  string

	// rendered returns the page as HTML, rendering it on first use. Its links are relative to
	// /manual/, so the same HTML works under any path prefix.
	rendered func() markdown.Document
}

// pages returns all pages of the manual, starting with README.md.
var pages = sync.OnceValue(loadPages)

func loadPages() []*page {
	titlePattern := regexp.MustCompile(`(?m)^# (.*)`)
	docs, _ := fs.Glob(modmirror.Manual, "docs/*.md") // Glob fails only for a malformed pattern

	var all []*page
	for _, file := range append([]string{"README.md"}, docs...) {
		text, err := modmirror.Manual.ReadFile(file)
		if err != nil {
			panic(err) // the file is embedded, so this is a bug
		}

		p := &page{Title: "Overview", file: file, text: string(text)}
		if m := titlePattern.FindStringSubmatch(p.text); m != nil && p.file != "README.md" {
			p.Name = strings.TrimSuffix(path.Base(p.file), ".md")
			p.Title = strings.ReplaceAll(m[1], "`", "")
		}
		all = append(all, p)
	}

	for _, p := range all {
		p.rendered = sync.OnceValue(func() markdown.Document { return renderPage(all, p) })
	}
	return all
}

// renderPage converts p to HTML. It needs the list of all pages to resolve the links between them.
func renderPage(all []*page, p *page) markdown.Document {
	return markdown.Render(unlinkOtherFiles(all, p), markdown.Options{
		Link:  func(u *url.URL) string { return linkTo(all, p, u) },
		Image: func(u *url.URL) string { return "./images/" + path.Base(u.Path) },
	})
}

// pageNamed returns the page with the given name, or nil.
func pageNamed(name string) *page {
	for _, p := range pages() {
		if p.Name == name {
			return p
		}
	}
	return nil
}

// menuGroup is a heading in the navigation menu, with the pages listed under it.
type menuGroup struct {
	Title string
	Pages []*page
}

// menu builds the navigation menu from the table of contents in README.md, so both list the pages
// in the same order. Each row has one page, and a title in its first cell begins a group.
var menu = sync.OnceValue(func() (groups []menuGroup) {
	_, table, _ := strings.Cut(pageNamed("").text, "\n## Manual\n")
	table, _, _ = strings.Cut(table, "\n## ")

	for line := range strings.Lines(table) {
		row, isRow := strings.CutPrefix(line, "|")
		link := fileLink.FindStringSubmatch(row)
		if !isRow || link == nil {
			continue
		}

		title, _, _ := strings.Cut(row, "|")
		if title = strings.TrimSpace(title); title != "" {
			groups = append(groups, menuGroup{Title: title})
		}
		g := &groups[len(groups)-1]
		g.Pages = append(g.Pages, pageNamed(strings.TrimSuffix(path.Base(link[3]), ".md")))
	}
	return groups
})

// linkTo resolves a relative link on a page to its URL in the manual. It returns "" if the linked
// file is not part of the manual.
func linkTo(all []*page, from *page, u *url.URL) string {
	for _, p := range all {
		if p.file == path.Join(path.Dir(from.file), u.Path) {
			return (&url.URL{Path: "./" + p.Name, Fragment: u.Fragment}).String()
		}
	}
	return ""
}

// fileLink matches a Markdown link or image with a relative target. It captures the optional "!",
// the label and the file name.
var fileLink = regexp.MustCompile(`(!?)\[([^][]*)\]\(([^):#\s]+)[^):\s]*\)`)

// unlinkOtherFiles returns the Markdown of p, with each link to a file outside the manual replaced
// by the file's path in the repository. Those files are not embedded, so the links would be dead.
func unlinkOtherFiles(all []*page, p *page) string {
	return fileLink.ReplaceAllStringFunc(p.text, func(link string) string {
		m := fileLink.FindStringSubmatch(link)
		isImage := m[1] == "!"
		label, target := m[2], m[3]
		if isImage || linkTo(all, p, &url.URL{Path: target}) != "" {
			return link
		}

		file := path.Join(path.Dir(p.file), target)
		if strings.HasSuffix(file, strings.Trim(label, "`")) {
			return "`" + file + "`"
		}
		return label + " (`" + file + "`)"
	})
}
