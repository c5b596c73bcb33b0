package layout

import (
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// The functions of this file return URL paths without Root. Module paths keep their capitals.

// ModuleURL returns the page of a version, or of the newest version if that is "".
func ModuleURL(path, version string) string { return "/modules/" + joinVersion(path, version) }

// PackageURL returns the documentation of a package, in the newest version if that is "".
func PackageURL(importPath, version string) string { return "/pkg/" + joinVersion(importPath, version) }

// SourceURL returns the page of a file or directory of a version. The file "" is the top directory.
func SourceURL(path, version, file string) string {
	return "/src/" + joinVersion(path, version) + "/" + escapePath(file)
}

// DiffURL returns the changes between two versions. If from is "", it is the version before to.
func DiffURL(path, from, to string) string {
	q := url.Values{"to": {to}}
	if from != "" {
		q.Set("from", from)
	}
	return "/diff/" + escapePath(path) + "?" + q.Encode()
}

// DependentsURL returns the list of the modules that require a module.
func DependentsURL(path string) string { return "/dependents/" + escapePath(path) }

// RefusedURL returns the page that explains why a version is refused.
func RefusedURL(path, version string) string { return "/refused/" + joinVersion(path, version) }

func joinVersion(path, version string) string {
	if version != "" {
		path += "@" + version
	}
	return escapePath(path)
}

func escapePath(p string) string { return (&url.URL{Path: p}).EscapedPath() }

const maxTarget = 4 << 10 // bytes

// ParseTarget splits the URL path PREFIX PATH[@VERSION[/REST]]. PATH is a module or import path.
// PATH and VERSION may have capitals, or the escapes of the GOPROXY protocol. The version "latest"
// is returned as "".
func ParseTarget(r *http.Request, prefix string) (m module.Version, rest string, err error) {
	m, rest, err = SplitTarget(strings.TrimPrefix(r.URL.Path, prefix))
	if err == nil && module.CanonicalVersion(m.Version) != m.Version {
		return m, "", BadRequest("%q is not a version such as v1.2.3", artifact.Truncate(m.Version, 200))
	}
	return m, rest, err
}

// SplitTarget is [ParseTarget] for the part after the prefix. VERSION may be a query, such as a branch.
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

// ModuleHeader is the data of the template "moduleHeader": the name, status and tabs of a version.
type ModuleHeader struct {
	Root   string // a copy of Frame.Root
	Module module.Version
	Tab    string  // the current tab: Overview, Docs, Source, Changes, Dependents or Versions
	Badges []Badge // the status of the version
	Latest string  // the newest stored version; "": unknown

	LatestURL string // the link to the current page in version Latest; "": link the module's page
}

// tab is a link of a ModuleHeader.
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
