package pages

import (
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/markdown"
)

const maxDirDepth = 6 // how many directories deep in its repository a module is looked for

// linkBase is what the links of a README depend on, besides the module's zip.
type linkBase struct {
	root       string // the site's URL prefix
	repository string // its host and path, or "" if unknown; a vanity path does not show it
}

// readmeLinks resolves the links and images of a README. Their author wrote them for the
// repository, of which the module may be only a directory.
type readmeLinks struct {
	linkBase
	module *browse.Module
	readme string // path of the README in the module

	gitHub string   // the repository, such as "github.com/a/b", if the module's path names one
	dirs   []string // the directories of the repository that the module can be in; "" is its root
}

func newReadmeLinks(m *browse.Module, readme string, at linkBase) readmeLinks {
	l := readmeLinks{linkBase: at, module: m, readme: readme}

	// The module a.org/r/sub/v2 is in sub or in sub/v2.
	base, major, _ := module.SplitPathVersion(m.Version.Path)
	elements := strings.Split(base, "/")
	add := func(dir []string) {
		name := path.Join(dir...)
		l.dirs = append(l.dirs, name)
		if strings.HasPrefix(major, "/") {
			l.dirs = append(l.dirs, path.Join(name, major[1:]))
		}
	}

	if elements[0] == "github.com" && len(elements) >= 3 {
		l.gitHub = path.Join(elements[:3]...)
		add(elements[3:])
		return l
	}

	// On other hosts, the path does not say where the repository's name ends.
	for depth := range min(len(elements), maxDirDepth+1) {
		add(elements[len(elements)-depth:])
	}
	return l
}

// inRepository returns the path in the repository that a reference means, if the module is in dir.
func (l readmeLinks) inRepository(dir, ref string) string {
	if strings.HasPrefix(ref, "/") {
		return path.Clean("." + ref)
	}
	return path.Join(dir, path.Dir(l.readme), ref)
}

// find returns the file or directory of the module that a reference means.
func (l readmeLinks) find(ref string) (name string, ok bool) {
	for _, dir := range l.dirs {
		name := l.inRepository(dir, ref)
		if name == path.Clean(dir) {
			return "", true
		}

		if dir != "" {
			if name, ok = strings.CutPrefix(name, dir+"/"); !ok {
				continue
			}
		}
		if _, isFile := l.module.Stat(name); isFile || len(l.module.Files(name)) > 0 {
			return name, true
		}
	}
	return "", false
}

// linkURL returns the URL of the source page for u. If the module has no such file or directory, it
// returns the URL at GitHub, or "".
func (l readmeLinks) linkURL(u *url.URL) string {
	name, ok := l.find(u.Path)
	if !ok {
		return l.gitHubURL(u)
	}

	mv := l.module.Version
	to := l.root + layout.SourceURL(mv.Path, mv.Version, name)
	if line := lineAnchor().FindString("#" + u.Fragment); line != "" {
		return to + line
	}

	_, isFile := l.module.Stat(name)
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

// gitHubURL returns where u leads from the README on the repository's default branch. That may be
// another module of the repository, or a page such as "../../issues".
func (l readmeLinks) gitHubURL(u *url.URL) string {
	if l.gitHub == "" {
		return ""
	}

	host, repository, _ := strings.Cut(l.gitHub, "/")
	target := path.Join("/", repository, "blob/HEAD", l.inRepository(l.dirs[0], u.Path))
	return (&url.URL{Scheme: "https", Host: host, Path: target, RawQuery: u.RawQuery, Fragment: u.Fragment}).String()
}

// imageURL returns the URL at which this site serves the image u, or "" if it cannot serve it.
func (l readmeLinks) imageURL(u *url.URL) string {
	ref := u.Path
	if u.Scheme != "" || u.Host != "" {
		ref = l.ownFile(u)
	}

	name, ok := l.find(ref)
	if ref == "" || !ok {
		return ""
	}
	return imageURL(l.module, name, l.root)
}

// ownFile returns the path of a file from the repository's root, if u is that file's URL at the
// module's own repository. Otherwise it returns "". Many authors write such URLs, so that their
// pictures also appear on other sites.
func (l readmeLinks) ownFile(u *url.URL) string {
	pattern, host := fileAtHost(), u.Hostname()
	if host == "raw.githubusercontent.com" {
		pattern, host = rawFileAtGitHub(), "github.com"
	}

	m := pattern.FindStringSubmatch(u.Path)
	if m == nil {
		return ""
	}

	repository, file := strings.ToLower(host+m[1]), m[2]
	isInPath := strings.HasPrefix(strings.ToLower(l.module.Version.Path)+"/", repository+"/")
	if !isInPath && !strings.EqualFold(repository, l.repository) {
		return ""
	}
	return file
}

// These patterns match the path of a file's URL. They capture the repository and the file, and skip
// the branch. fileAtHost knows the forms of GitHub, GitLab and Gitea.
var (
	fileAtHost = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(/[^/]+/.+?)(?:/-)?/(?:raw|blob|media)(?:/refs/heads|/refs/tags|/branch|/tag|/commit)?/[^/]+(/.+)`)
	})
	rawFileAtGitHub = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(/[^/]+/[^/]+)(?:/refs/heads|/refs/tags)?/[^/]+(/.+)`)
	})
)

// lineAnchor matches a URL fragment that refers to a line, such as "#L12".
var lineAnchor = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^#L[0-9]+`)
})
