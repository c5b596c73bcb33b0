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

// readDocument renders a README or Markdown file. The root argument is the URL prefix for its
// links.
func readDocument(m *browse.Module, name, root string) (*textFile, error) {
	render := markdown.Plain
	if isMarkdown(name) {
		links := readmeLinks{module: m, readme: name, root: root}
		options := markdown.Options{
			IDPrefix: readmePrefix,
			Demote:   true,
			Link:     links.linkURL,
			Image:    links.imageURL,
		}
		render = func(text string) markdown.Document { return markdown.Render(text, options) }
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

// readmeLinks resolves the relative links and images of a README to URLs on this site.
type readmeLinks struct {
	module *browse.Module
	readme string // path of the README in the module
	root   string // the site's URL prefix
}

// resolve returns the path that u refers to, relative to the module root. It also reports whether
// the path is inside the module. In a repository with several modules, it may not be.
func (l readmeLinks) resolve(u *url.URL) (name string, inModule bool) {
	name = path.Join(path.Dir(l.readme), u.Path)
	if strings.HasPrefix(u.Path, "/") {
		name = path.Clean("." + u.Path)
	}
	if name == "." {
		return "", true
	}
	return name, name != ".." && !strings.HasPrefix(name, "../")
}

// linkURL returns the URL of the source page for u, or "" if the module has no such file or
// directory.
func (l readmeLinks) linkURL(u *url.URL) string {
	name, inModule := l.resolve(u)
	if !inModule {
		return ""
	}
	_, isFile := l.module.Stat(name)
	if !isFile && len(l.module.Files(name)) == 0 {
		return ""
	}

	mv := l.module.Version
	to := l.root + layout.SourceURL(mv.Path, mv.Version, name)
	if line := lineAnchor().FindString("#" + u.Fragment); line != "" {
		return to + line
	}
	if isFile && !isMarkdown(name) {
		return to
	}

	// The target is a Markdown file, or a directory, whose page shows its README. In both cases a
	// fragment refers to a heading.
	if isFile {
		to += formattedView
	}
	if u.Fragment != "" {
		to += markdown.Anchor(readmePrefix, u.Fragment)
	}
	return to
}

// imageURL returns the URL at which this site serves the image u, or "" if it cannot serve it.
func (l readmeLinks) imageURL(u *url.URL) string {
	name, _ := l.resolve(u)
	if _, _, ok := findImage(l.module, name); !ok {
		return ""
	}
	mv := l.module.Version
	return l.root + layout.ModuleURL(mv.Path, mv.Version+"/"+name)
}

// lineAnchor matches a URL fragment that refers to a line, such as "#L12".
var lineAnchor = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^#L[0-9]+`)
})
