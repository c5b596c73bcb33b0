package pages

import (
	"cmp"
	"html/template"
	"net/http"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

type docsPage struct {
	codeView
	*browse.Docs
	Outline  template.HTML
	Imported []link   // a URL is complete, or empty
	Files    []string // those of Docs that fit on the page
	Below    []browse.Package
	Unlisted int64 // further packages below
}

// Relative returns the path of a package below the page's directory.
func (d docsPage) Relative(p browse.Package) string { return strings.TrimPrefix(p.Path, d.Path+"/") }

// Command returns the name of the program that "go install" builds.
func (d docsPage) Command() string {
	prefix, _, _ := module.SplitPathVersion(d.Path)
	return path.Base(prefix)
}

// FileURL returns the link to a file of the package.
func (d docsPage) FileURL(name string) string {
	return d.Root + layout.SourceURL(d.Header.Module.Path, d.Header.Module.Version, path.Join(d.Dir, name))
}

func (p *codeHandler) serveDocs(w http.ResponseWriter, r *http.Request) error {
	target, rest, err := layout.ParseTarget(r, "/pkg/")
	if err != nil {
		return err
	}
	if rest = strings.TrimSuffix(rest, "/"); rest != "" { // the form of pkg.go.dev, MODULE@VERSION/DIRECTORY
		if target.Path += "/" + rest; module.CheckImportPath(target.Path) != nil {
			return layout.BadRequest("%q is not an import path", artifact.Truncate(target.Path, 200))
		}
	}
	v, zip, err := p.findPackage(r, target)
	if err != nil {
		return err
	}
	defer zip.Close()
	dir := dirIn(v.Module.Path, target.Path)
	page := docsPage{Docs: &browse.Docs{Package: browse.Package{Dir: dir, Path: target.Path}}}
	if zip.HasPackage(dir) {
		if page.Docs, err = zip.Docs(dir, r.URL.Query().Get("GOOS")); err != nil {
			return err
		}
	}
	if page.Below, err = zip.Packages(dir); err != nil {
		return err
	}
	if len(page.Below) > 0 && page.Below[0].Dir == dir {
		page.Below = page.Below[1:]
	}
	listed := layout.Fit(page.Below, func(p browse.Package) int { return 2*len(p.Path) + len(p.Synopsis) })
	page.Below, page.Unlisted = listed, int64(len(page.Below)-len(listed))
	page.Files = layout.Fit(page.Docs.Files, func(name string) int { return len(target.Path) + 2*len(name) })

	title := page.Command() + " - " + target.Path
	page.codeView = p.newView(r, v, title, "Docs", dir, func(dir string) string {
		return layout.PackageURL(zip.ImportPath(dir), v.Module.Version)
	})
	page.Header.LatestURL = layout.PackageURL(target.Path, v.Latest)
	links := browse.Links{Source: strings.TrimSuffix(page.FileURL(""), "/") + "/", Packages: p.packageURLs(r, zip, page.Linked)}
	for _, importPath := range page.Imports {
		page.Imported = append(page.Imported, link{importPath, links.Packages[importPath]})
	}
	page.Outline = template.HTML(page.Docs.Outline)
	return p.render(w, r, "docs", page, page.Body, links)
}

// dirIn returns the directory of a package in its module.
func dirIn(modulePath, importPath string) string {
	return strings.TrimPrefix(importPath[len(modulePath):], "/")
}

// findPackage opens the stored module with the longest path that has the package. If there is none,
// it accepts a module that has the directory.
func (p *codeHandler) findPackage(r *http.Request, target module.Version) (*stored.Version, *stored.Zip, error) {
	candidates, err := p.modules.Containing(r, target.Path, target.Version)
	if err != nil {
		return nil, nil, err
	}
	var withDir *stored.Version
	var firstErr error
	for _, v := range candidates {
		if v.Refusal != nil && withDir != nil { // do not open it, and audit it, on a guess
			continue
		}
		zip, err := p.open(r, v.Module)
		if err != nil && v.Refusal != nil || err != nil && layout.ErrorOf(err).Status != http.StatusNotFound {
			return nil, nil, err
		} else if err != nil {
			firstErr = cmp.Or(firstErr, err)
			continue
		}
		dir := dirIn(v.Module.Path, target.Path)
		if zip.HasPackage(dir) {
			return v, zip, nil
		}
		if withDir == nil && firstErr == nil && (dir == "" || len(zip.Files(dir)) > 0) {
			withDir = v
		}
		zip.Close()
	}
	if withDir != nil {
		zip, err := p.open(r, withDir.Module)
		return withDir, zip, err
	}
	missing := &layout.Error{Status: http.StatusNotFound, Text: "no stored module has the package " + target.String(),
		Link: layout.ModuleURL(target.Path, target.Version), Label: "Look for a module with this path"}
	if len(candidates) > 0 {
		mv := candidates[0].Module
		missing.Text = mv.String() + " has no package " + target.Path
		missing.Link, missing.Label = layout.PackageURL(mv.Path, mv.Version), "See its packages"
	}
	return nil, nil, cmp.Or[error](firstErr, missing)
}
