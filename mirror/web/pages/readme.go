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
	readmePrefix  = "readme-"         // prefix for a document's anchors, as on pkg.go.dev
	formattedView = "?view=formatted" // selects the formatted view of a Markdown file
	maxHeadings   = 200               // maximum number of headings in an outline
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
	f, _ := m.Stat(name) // the caller has already found the file in the zip
	data, err := m.Head(f, limit)
	return &textFile{render(markdown.Decode(data)), name, f.Size > limit}, err
}

func isMarkdown(name string) bool {
	ext := strings.ToLower(path.Ext(name))
	return ext == ".md" || ext == ".markdown"
}

// readDocument renders a README or Markdown file. The root argument is the URL prefix for its
// links.
func readDocument(m *browse.Module, name, root string) (*textFile, error) {
	render := markdown.Plain
	if isMarkdown(name) {
		render = func(text string) markdown.Document { return markdown.Render(text, readmeOptions(m, name, root)) }
	}
	return readText(m, name, maxReadme, render)
}

// cachedDocument is like readDocument, but caches the result. It returns nil if name is empty.
func cachedDocument(m *browse.Module, name, root string) (*textFile, error) {
	if name == "" {
		return nil, nil
	}

	return browse.Cached(m, "document "+root+" "+name, func() (*textFile, int, error) {
		f, err := readDocument(m, name, root)
		return f, 1024 + 2*len(f.HTML), err
	})
}

// findReadme returns the path of a directory's README, or "". If the module root has none, it also
// looks in .github and docs, as GitHub does.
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

// readmeOptions returns options that resolve a README's relative links to the module's source
// pages. Links that point outside the module, as can happen in a multi-module repository, are
// disabled.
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
