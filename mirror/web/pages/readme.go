package pages

import (
	"fmt"
	"path"
	"strings"

	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/markdown"
)

const (
	readmePrefix  = "readme-"         // prefix for a document's anchors, as on pkg.go.dev
	formattedView = "?view=formatted" // selects the formatted view of a Markdown file
	maxHeadings   = 200               // maximum number of headings in an outline
)

// textFile is a text file from a module zip, rendered as HTML.
type textFile struct {
	markdown.Document
	Name      string
	Truncated bool
}

// Outline returns the headings of levels 1 to 3, for a table of contents.
func (f *textFile) Outline() (list []markdown.Heading) {
	for _, h := range f.Headings {
		if h.Level <= 3 && h.Text != "" && len(list) < maxHeadings {
			list = append(list, h)
		}
	}
	return list
}

// readText renders up to limit bytes of the named file.
func readText(m *browse.Module, name string, limit int64, render func(string) markdown.Document) (*textFile, error) {
	f, _ := m.Stat(name) // the caller has already found the file in the zip
	data, err := m.Head(f, limit)
	return &textFile{Document: render(markdown.Decode(data)), Name: name, Truncated: f.Size > limit}, err
}

func isMarkdown(name string) bool {
	ext := strings.ToLower(path.Ext(name))
	return ext == ".md" || ext == ".markdown"
}

// readDocument renders a README or Markdown file.
func readDocument(m *browse.Module, name string, base linkBase) (*textFile, error) {
	render := markdown.Plain
	if isMarkdown(name) {
		links := newReadmeLinks(m, name, base)
		options := markdown.Options{
			IDPrefix: readmePrefix,
			Demote:   true,
			Link:     links.linkURL,
			Image:    links.imageURL,

			HighlightGo: browse.HighlightGo,
		}
		render = func(text string) markdown.Document { return markdown.Render(text, options) }
	}
	return readText(m, name, maxReadme, render)
}

// cachedDocument is like readDocument, but caches the result. It returns nil if name is empty.
func cachedDocument(m *browse.Module, name string, base linkBase) (*textFile, error) {
	if name == "" {
		return nil, nil
	}

	key := fmt.Sprintf("document %q %q %s", base.root, base.repository, name)
	return browse.Cached(m, key, func() (*textFile, int, error) {
		f, err := readDocument(m, name, base)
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
