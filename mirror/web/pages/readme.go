package pages

import (
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"

	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/markdown"
)

const (
	readmePrefix  = "readme-"         // starts each anchor in a document, as on pkg.go.dev
	formattedView = "?view=formatted" // selects the formatted view of a Markdown file
	maxHeadings   = 200               // headings that an outline lists
)

// textFile is a rendered file of a zip.
type textFile struct {
	markdown.Document
	Name      string
	Truncated bool
}

// Outline returns the main headings.
func (f *textFile) Outline() (list []markdown.Heading) {
	for _, h := range f.Headings {
		if h.Level <= 3 && h.Text != "" && len(list) < maxHeadings {
			list = append(list, h)
		}
	}
	return list
}

func readText(m *browse.Module, name string, limit int64, render func(string) markdown.Document) (*textFile, error) {
	f, _ := m.Stat(name) // the name is from a listing
	data, err := m.Head(f, limit)
	return &textFile{render(markdown.Decode(data)), name, f.Size > limit}, err
}

func isMarkdown(name string) bool {
	ext := strings.ToLower(path.Ext(name))
	return ext == ".md" || ext == ".markdown"
}

// readDocument renders a README or a Markdown file. Its links start with root.
func readDocument(m *browse.Module, name, root string) (*textFile, error) {
	render := markdown.Plain
	if isMarkdown(name) {
		render = func(text string) markdown.Document { return markdown.Render(text, readmeOptions(m, name, root)) }
	}
	return readText(m, name, maxReadme, render)
}

// cachedDocument is readDocument with the library's cache. It returns nil for the name "".
func cachedDocument(m *browse.Module, name, root string) (*textFile, error) {
	if name == "" {
		return nil, nil
	}

	return browse.Cached(m, "document "+root+" "+name, func() (*textFile, int, error) {
		f, err := readDocument(m, name, root)
		return f, 1024 + 2*len(f.HTML), err
	})
}

// findReadme returns the name of the README of a directory, or "". For the module's own README, it
// looks where GitHub does, but at the top first.
func findReadme(m *browse.Module, dir string) string {
	dirs := []string{dir}
	if dir == "" {
		dirs = append(dirs, ".github", "docs")
	}

	for _, dir := range dirs {
		entries := m.List(dir)
		for _, ext := range []string{".md", ".markdown", "", ".txt", ".rst", ".adoc", ".org"} {
			for _, e := range entries {
				if !e.IsDir && strings.EqualFold(e.Name, "readme"+ext) {
					return path.Join(dir, e.Name)
				}
			}
		}
	}
	return ""
}

// readmeOptions points the relative links of a README at the source of its module. A link that
// leaves the module, as in a repository with several, has no target.
func readmeOptions(m *browse.Module, readme, root string) markdown.Options {
	resolve := func(u *url.URL) (string, bool) {
		name := path.Join(path.Dir(readme), u.Path)
		if strings.HasPrefix(u.Path, "/") {
			name = path.Clean("." + u.Path)
		}
		if name == "." {
			return "", true
		}
		return name, name != ".." && !strings.HasPrefix(name, "../")
	}

	mv := m.Version
	return markdown.Options{IDPrefix: readmePrefix, Demote: true,
		Link: func(u *url.URL) string {
			name, ok := resolve(u)
			_, isFile := m.Stat(name)
			if !ok || !isFile && len(m.Files(name)) == 0 {
				return ""
			}

			to := root + layout.SourceURL(mv.Path, mv.Version, name)
			if line := lineAnchor().FindString("#" + u.Fragment); line != "" || isFile && !isMarkdown(name) {
				return to + line
			}
			if isFile {
				to += formattedView
			}
			if u.Fragment != "" {
				to += markdown.Anchor(readmePrefix, u.Fragment)
			}
			return to
		},
		Image: func(u *url.URL) string {
			name, _ := resolve(u)
			if _, _, ok := findImage(m, name); !ok {
				return ""
			}
			return root + layout.ModuleURL(mv.Path, mv.Version+"/"+name)
		}}
}

var lineAnchor = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^#L[0-9]+`)
})
