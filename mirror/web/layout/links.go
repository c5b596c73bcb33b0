package layout

import (
	"net/url"

	"golang.org/x/mod/module"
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

// DiffURL returns the URL of the page that compares two versions. If from is empty, the page
// compares the newer version with its predecessor.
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

// ModuleHeader is the data for the "moduleHeader" template: the name, status and tabs of a version.
type ModuleHeader struct {
	Root   string // the site's URL prefix, which every link starts with
	Module module.Version
	Tab    string  // the current tab: Overview, Docs, Source, Changes, Dependents or Versions
	Badges []Badge // the status of the version
	Latest string  // what "go get" selects among the known versions, or "" if there is none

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
