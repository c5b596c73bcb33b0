package pages

import (
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

// locator works out which page a user meant when the path in a URL or search is inexact.
type locator struct {
	site    *layout.Site
	modules *stored.Modules
}

// resolveQuery handles URLs with a version query, such as @main, by redirecting to the resolved
// version. It reports whether the URL contained such a query.
func (l locator) resolveQuery(w http.ResponseWriter, r *http.Request) (bool, error) {
	route, target, _ := strings.Cut(r.URL.Path[1:], "/")
	mv, rest, err := layout.SplitTarget(target)
	if err != nil || module.CanonicalVersion(mv.Version) == mv.Version {
		return false, nil
	}

	version, err := l.modules.Resolve(r, mv.Path, mv.Version)
	if err != nil {
		return true, l.handleNotFound(w, r, mv, err)
	}

	to := *r.URL
	to.Path = strings.TrimSuffix("/"+route+"/"+mv.Path+"@"+version+"/"+rest, "/")
	layout.Redirect(w, r, to.RequestURI())
	return true, nil
}

// handleNotFound handles a 404 error for a browser. If a corrected form of the path is stored, it
// redirects there; otherwise the error page offers to fetch the module. Other errors are returned
// unchanged.
func (l locator) handleNotFound(w http.ResponseWriter, r *http.Request, target module.Version, err error) error {
	e := *layout.ErrorOf(err)
	if e.Status != http.StatusNotFound || !layout.WantsHTML(r) {
		return err
	}

	found, anchor := l.locate(r, target)
	corrected := module.Version{Path: found, Version: target.Version}
	// The user may also have left out the "+incompatible" suffix of the version.
	if others, _ := l.modules.Containing(r, target.Path, target.Version+"+incompatible"); len(others) > 0 {
		corrected = module.Version{Path: target.Path, Version: others[0].Module.Version}
	}

	if corrected.Path != "" && corrected != target {
		to := layout.PackageURL(corrected.Path, corrected.Version)
		if query := r.URL.Query().Encode(); query != "" {
			to += "?" + query
		}
		layout.Redirect(w, r, to+anchor)
		return nil
	}

	target.Path, _ = cutIdentifier(target.Path)
	e.Fetch = target
	e.Search = path.Base(target.Path)
	if other := l.inOtherMajor(r, target.Path); other != "" {
		e.Link = layout.PackageURL(other, "")
		e.Label = "See " + other
	}
	return &e
}

// inOtherMajor returns the import path of a package in another major version of its module, such as
// example.com/m/v5/sub for example.com/m/sub. It returns "" if no such package is stored.
func (l locator) inOtherMajor(r *http.Request, importPath string) string {
	elements := strings.Split(importPath, "/")
	for n := min(len(elements), maxModuleDepth); n > 0; n-- {
		other := l.modules.OtherMajor(r, path.Join(elements[:n]...))
		if other == "" {
			continue
		}
		dir, ok := l.correctDirCase(r, module.Version{Path: other}, path.Join(elements[n:]...))
		if ok {
			return path.Join(other, dir)
		}
	}
	return ""
}

var (
	// qualifiedName matches an import path followed by an exported name, as in
	// "net/http.Client.Do".
	qualifiedName = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(.+?)\.(\p{Lu}[\pL\pN_]*(?:\.\p{Lu}[\pL\pN_]*)?)$`)
	})
	// repositoryPart matches the parts of a git host's URL that do not belong in an import path,
	// such as "/tree/main" or ".git".
	repositoryPart = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(/-)?/(tree|blob)/[^/]+|/[^/]+\.(go|md)$|\.git$`)
	})
)

// cutIdentifier splits "net/http.Client.Do" into "net/http" and "#Client.Do".
func cutIdentifier(text string) (importPath, anchor string) {
	if m := qualifiedName().FindStringSubmatch(text); m != nil {
		return m[1], "#" + m[2]
	}
	return text, ""
}

// locate returns the import path of the stored module or directory that target refers to, or "". It
// tolerates wrong capitalization, a trailing identifier such as ".Client", and URLs copied from a
// git host.
func (l locator) locate(r *http.Request, target module.Version) (importPath, anchor string) {
	if found := l.correctCase(r, target.Path, target.Version); found != "" {
		return found, ""
	}

	other, anchor := cutIdentifier(repositoryPart().ReplaceAllString(target.Path, ""))
	if other == target.Path {
		return "", ""
	}
	return l.correctCase(r, other, target.Version), anchor
}

// correctCase corrects the capitalization of importPath to match a stored module or directory. It
// returns "" if there is no match.
func (l locator) correctCase(r *http.Request, importPath, version string) string {
	if l.modules.MayRead(r, importPath) != nil {
		return ""
	}

	var found []string
	for _, modulePath := range l.modules.Spellings(r, importPath) {
		if modulePath == importPath {
			return importPath
		}
		mv := module.Version{Path: modulePath, Version: version}
		if dir, ok := l.correctDirCase(r, mv, dirIn(modulePath, importPath)); ok {
			found = append(found, path.Join(modulePath, dir))
		}
	}

	switch {
	case len(found) == 0:
		return ""
	case slices.Contains(found, importPath):
		return importPath
	}
	return found[0]
}

// correctDirCase looks for dir in the zip of mv, ignoring case, and returns the name that the zip
// uses.
func (l locator) correctDirCase(r *http.Request, mv module.Version, dir string) (string, bool) {
	if module.CanonicalVersion(mv.Version) != mv.Version { // for a query such as "main", look in the latest version
		mv.Version = ""
	}

	// Look only in verified versions. Opening a refused zip creates an audit record, and we are
	// only guessing what the user meant.
	v, err := l.modules.Find(r, mv)
	if err != nil || v.State() != stored.Verified {
		return "", false
	}
	if dir == "" {
		return "", true
	}

	zip, err := l.modules.Zip(r, v.Module, l.site.SlotAcquirer(r))
	if err != nil {
		return "", false
	}
	defer zip.Close()

	for _, f := range zip.Files("") {
		if len(f.Name) > len(dir) && strings.EqualFold(f.Name[:len(dir)+1], dir+"/") {
			return f.Name[:len(dir)], true
		}
	}
	return "", false
}

// tabURL maps a value of pkg.go.dev's "tab" parameter to the equivalent URL on this site. It
// returns "" if the ordinary documentation page should be shown.
func tabURL(tab, importPath string, mv module.Version) string {
	switch tab {
	case "versions":
		return layout.ModuleURL(mv.Path, mv.Version) + "?tab=versions"
	case "licenses":
		return layout.ModuleURL(mv.Path, mv.Version) + "#licences"
	case "importedby":
		return layout.DependentsURL(mv.Path)
	case "imports":
		return layout.PackageURL(importPath, mv.Version) + "#section-imports"
	case "subdirectories", "packages":
		return layout.PackageURL(importPath, mv.Version) + "#section-directories"
	}
	return ""
}
