// Package manual serves README.md and docs/ at /manual/, so that the manual matches the program.
package manual

import (
	"bytes"
	"embed"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"
	"time"

	"modmirror"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/markdown"
)

//go:embed assets
var files embed.FS

var templates = layout.NewTemplates(files, nil)

// page is one file of the manual.
type page struct {
	Name, Title string // Name is "" for README.md, and "access" for docs/access.md
	file, text  string

	// rendered has links that are relative to /manual/, so it is the same below any path prefix.
	rendered func() markdown.Document
}

var pages = sync.OnceValue(func() (all []*page) {
	title := regexp.MustCompile(`(?m)^# (.*)`)
	docs, _ := fs.Glob(modmirror.Manual, "docs/*.md") // the pattern is valid

	for _, file := range append([]string{"README.md"}, docs...) {
		text, err := modmirror.Manual.ReadFile(file)
		if err != nil {
			panic(err) // the file is embedded, so this is a bug
		}

		p := &page{Title: "Overview", file: file, text: string(text)}
		if m := title.FindStringSubmatch(p.text); m != nil && p.file != "README.md" {
			p.Name, p.Title = strings.TrimSuffix(path.Base(p.file), ".md"), strings.ReplaceAll(m[1], "`", "")
		}
		p.rendered = sync.OnceValue(func() markdown.Document {
			return markdown.Render(nameOtherFiles(all, p), markdown.Options{
				Link:  func(u *url.URL) string { return linkTo(all, p, u) },
				Image: func(u *url.URL) string { return "./images/" + path.Base(u.Path) },
			})
		})
		all = append(all, p)
	}
	return all
})

// linkTo returns the target of a link in from. Files outside the manual have none.
func linkTo(all []*page, from *page, u *url.URL) string {
	for _, p := range all {
		if p.file == path.Join(path.Dir(from.file), u.Path) {
			return (&url.URL{Path: "./" + p.Name, Fragment: u.Fragment}).String()
		}
	}
	return ""
}

// fileLink matches a link or picture with a relative target: the "!", the label and the file.
var fileLink = regexp.MustCompile(`(!?)\[([^][]*)\]\(([^):#\s]+)[^):\s]*\)`)

// nameOtherFiles returns the text of a page. The program lacks the files outside the manual, so a
// link to one becomes its name in the repository.
func nameOtherFiles(all []*page, p *page) string {
	return fileLink.ReplaceAllStringFunc(p.text, func(link string) string {
		m := fileLink.FindStringSubmatch(link)
		if m[1] == "!" || linkTo(all, p, &url.URL{Path: m[3]}) != "" {
			return link
		}
		label, file := m[2], path.Join(path.Dir(p.file), m[3])
		if strings.HasSuffix(file, strings.Trim(label, "`")) {
			return "`" + file + "`"
		}
		return label + " (`" + file + "`)"
	})
}

// Handler returns the handler of /manual and the paths below.
func Handler(site *layout.Site) http.Handler {
	return site.Handler(func(w http.ResponseWriter, r *http.Request) error {
		name, ok := strings.CutPrefix(r.URL.Path, "/manual/")
		if !ok {
			layout.Redirect(w, r, "/manual/")
			return nil
		}
		if picture, err := modmirror.Manual.ReadFile("docs/" + name); err == nil && path.Dir(name) == "images" {
			w.Header().Set("Content-Type", "image/png")
			w.Header().Set("Cache-Control", "no-cache")
			http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(picture))
			return nil
		}
		for _, p := range pages() {
			switch {
			case p.Name != strings.TrimSuffix(name, ".md"):
			case !layout.WantsHTML(r):
				layout.SendText(w, r, http.StatusOK, p.text)
				return nil
			default:
				return templates.Render(w, r, http.StatusOK, "manual", struct {
					layout.Frame
					markdown.Document
					Name  string
					Pages []*page
				}{site.Frame(r, p.Title+": modmirror manual"), p.rendered(), p.Name, pages()})
			}
		}
		return &layout.Error{Status: http.StatusNotFound, Text: "the manual has no such page", Link: "/manual/", Label: "Manual"}
	})
}
