package layout

import (
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// The URL functions in this file return paths without [Address.Root]. Unlike in the GOPROXY
// protocol, capital letters in module paths are not escaped.

// ModuleURL returns the URL of a module's overview page. An empty version means the latest.
func ModuleURL(path, version string) string { return "/modules/" + joinVersion(path, version) }

// PackageURL returns the URL of a package's documentation. An empty version means the latest.
func PackageURL(importPath, version string) string { return "/pkg/" + joinVersion(importPath, version) }

// SourceURL returns the URL of a source file or directory. An empty file name means the module
// root.
func SourceURL(path, version, file string) string {
	return "/src/" + joinVersion(path, version) + "/" + escapePath(file)
}

// DiffURL returns the URL of the page that compares two versions. If the older version is empty,
// the page compares against the previous one.
func DiffURL(path, from, to string) string {
	q := url.Values{"to": {to}}
	if from != "" {
		q.Set("from", from)
	}
	return "/diff/" + escapePath(path) + "?" + q.Encode()
}

// DependentsURL returns the URL of the page that lists a module's dependents.
func DependentsURL(path string) string { return "/dependents/" + escapePath(path) }

// RefusedURL returns the URL of the page that explains why a version is refused.
func RefusedURL(path, version string) string { return "/refused/" + joinVersion(path, version) }

func joinVersion(path, version string) string {
	if version != "" {
		path += "@" + version
	}
	return escapePath(path)
}

func escapePath(p string) string { return (&url.URL{Path: p}).EscapedPath() }

const maxTarget = 4 << 10 // maximum length in bytes of the argument to SplitTarget

// ParseTarget strips prefix from the request's path, and parses the remainder as
// PATH[@VERSION[/REST]]. PATH is a module or import path. Capital letters may be written as they
// are, or escaped as in the GOPROXY protocol ("!a"). The version "latest" is returned as "".
func ParseTarget(r *http.Request, prefix string) (m module.Version, rest string, err error) {
	m, rest, err = SplitTarget(strings.TrimPrefix(r.URL.Path, prefix))
	if err == nil && module.CanonicalVersion(m.Version) != m.Version {
		return m, "", BadRequest("%q is not a version such as v1.2.3", artifact.Truncate(m.Version, 200))
	}
	return m, rest, err
}

// SplitTarget is like [ParseTarget], but takes the path with its prefix already removed. It also
// accepts a query, such as a branch name, as the version.
func SplitTarget(target string) (m module.Version, rest string, err error) {
	if len(target) > maxTarget {
		return m, "", BadRequest("the path is too long")
	}

	path, after, _ := strings.Cut(target, "@")
	version, rest, _ := strings.Cut(after, "/")
	m = module.Version{Path: unescape(strings.TrimSuffix(path, "/")), Version: unescape(version)}

	host, _, _ := strings.Cut(m.Path, "/")
	if module.CheckImportPath(m.Path) != nil || !strings.Contains(host, ".") {
		return m, "", BadRequest("%q is not the path of a module or package", artifact.Truncate(path, 200))
	}

	if m.Version == "latest" {
		m.Version = ""
	}
	if _, err := module.EscapeVersion(m.Version); err != nil && m.Version != "" {
		return m, "", BadRequest("%q is not a version such as v1.2.3", artifact.Truncate(version, 200))
	}
	return m, rest, nil
}

// unescape replaces "!a" with "A", and so on. It leaves other text unchanged.
func unescape(s string) string {
	isLower := func(c byte) bool { return 'a' <= c && c <= 'z' }

	b := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c == '!' && i+1 < len(s) && isLower(s[i+1]) {
			i++
			c = s[i] - 'a' + 'A'
		}
		b = append(b, c)
	}
	return string(b)
}

// ModuleHeader is the data for the "moduleHeader" template: the name, status and tabs of a version.
type ModuleHeader struct {
	Root   string // the site's URL prefix, which every link starts with
	Module module.Version
	Tab    string  // the current tab: Overview, Docs, Source, Changes, Dependents or Versions
	Badges []Badge // the status of the version
	Latest string  // the newest stored version, or "" if unknown

	LatestURL string // URL of this page for the Latest version; defaults to the module's overview
}

// tab is one navigation tab in a ModuleHeader.
type tab struct{ Name, URL string }

// Tabs returns the links to the pages of the version.
func (h ModuleHeader) Tabs() []tab {
	path, version := h.Module.Path, h.Module.Version
	if version == "" {
		return []tab{{"Overview", ModuleURL(path, "")}, {"Dependents", DependentsURL(path)}}
	}

	return []tab{
		{"Overview", ModuleURL(path, version)},
		{"Docs", PackageURL(path, version)},
		{"Source", SourceURL(path, version, "")},
		{"Versions", ModuleURL(path, version) + "?tab=versions"},
		{"Changes", DiffURL(path, "", version)},
		{"Dependents", DependentsURL(path)},
	}
}
