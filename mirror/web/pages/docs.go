package pages

import (
	"cmp"
	"html/template"
	"net/http"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

// docsPage is the data for the "docs" template.
type docsPage struct {
	codeView
	*browse.Docs
	Outline template.HTML
	// Imported links to the imported packages. The URLs already include Root. A URL is empty if
	// there is no page to link to.
	Imported   []link
	Files      []string // the package's file names, limited to as many as fit on the page
	Below      []browse.Package
	Unlisted   int64 // number of packages that do not fit into Below
	ModuleInfo moduleInfo
	Licence    string
}

// FoldsReadme reports whether to collapse the README because it would push the documentation too
// far down the page.
func (d docsPage) FoldsReadme() bool { return d.Body != "" && len(d.Document.HTML) > 3000 }

// Relative returns p's import path relative to the directory that the page shows.
func (d docsPage) Relative(p browse.Package) string { return strings.TrimPrefix(p.Path, d.Path+"/") }

// HasUsage reports whether the page has a line to copy: an import, or the command that installs a program.
func (d docsPage) HasUsage() bool {
	if d.Name == "main" {
		return d.ModuleInfo.ToGet != ""
	}
	return d.Name != ""
}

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
	target, err := parseDocsTarget(r)
	if err != nil {
		return err
	}
	if to := p.redirectForTab(r, target); to != "" {
		layout.Redirect(w, r, to)
		return nil
	}

	v, zip, err := p.findPackage(r, target)
	if err != nil {
		return p.handleNotFound(w, r, target, err)
	}
	defer zip.Close()

	dir := dirIn(v.Module.Path, target.Path)
	page := docsPage{Docs: &browse.Docs{Package: browse.Package{Dir: dir, Path: target.Path}}}
	if zip.HasPackage(dir) {
		if page.Docs, err = zip.Docs(dir, r.URL.Query().Get("GOOS")); err != nil {
			return err
		}
	}

	if err := page.listSubpackages(zip, dir); err != nil {
		return err
	}
	page.Files = layout.Fit(page.Docs.Files, func(name string) int { return len(target.Path) + 2*len(name) })

	title := page.Command() + " - " + target.Path
	page.codeView = p.newView(r, v, title, "Docs", dir, func(dir string) string {
		return layout.PackageURL(zip.ImportPath(dir), v.Module.Version)
	})
	page.Header.LatestURL = layout.PackageURL(target.Path, v.Latest)
	page.ModuleInfo = moduleInfoOf(r, p.modules, v, page.Root, target.Path)

	if page.Licence, err = licenceOf(zip.Module); err != nil {
		return err
	}
	page.Document, err = cachedDocument(zip.Module, findReadme(zip.Module, dir), page.ModuleInfo.linkBase())
	if err != nil {
		return err
	}

	links := browse.Links{
		Source:   strings.TrimSuffix(page.FileURL(""), "/") + "/",
		Packages: p.packageURLs(r, zip, page.Linked),
	}
	for _, importPath := range page.Imports {
		page.Imported = append(page.Imported, link{importPath, links.Packages[importPath]})
	}
	page.Outline = template.HTML(page.Docs.Outline)
	return p.render(w, r, "docs", page, page.Body, links)
}

// parseDocsTarget returns the import path and the version that a /pkg/ URL refers to.
func parseDocsTarget(r *http.Request) (module.Version, error) {
	if outside := layout.OutsideURL(strings.TrimPrefix(r.URL.Path, "/pkg/")); outside != "" {
		return module.Version{}, &layout.Error{
			Status:  http.StatusNotFound,
			Outside: outside,
			Search:  path.Base(r.URL.Path),
			Text:    "this mirror has pages only for modules, not for the standard library or for vulnerability reports",
		}
	}

	target, dir, err := layout.ParseTarget(r, "/pkg/")
	if err != nil {
		return module.Version{}, err
	}
	dir = strings.TrimSuffix(dir, "/")
	if dir != "" { // a pkg.go.dev-style URL: MODULE@VERSION/DIRECTORY
		target.Path += "/" + dir
		if module.CheckImportPath(target.Path) != nil {
			return module.Version{}, layout.BadRequest("%q is not an import path", printable.Truncate(target.Path, 200))
		}
	}
	return target, nil
}

// listSubpackages sets d.Below and d.Unlisted from the packages in the subdirectories of dir.
func (d *docsPage) listSubpackages(zip *stored.Zip, dir string) error {
	packages, err := zip.Packages(dir)
	if err != nil {
		return err
	}
	if len(packages) > 0 && packages[0].Dir == dir {
		packages = packages[1:]
	}

	d.Below = layout.Fit(packages, func(p browse.Package) int { return 2*len(p.Path) + len(p.Synopsis) })
	d.Unlisted = int64(len(packages) - len(d.Below))
	return nil
}

// redirectForTab returns the URL to redirect to for a pkg.go.dev-style "?tab=" parameter, or "". It
// does not open the zip, so it also works for refused versions.
func (p *codeHandler) redirectForTab(r *http.Request, target module.Version) string {
	tab := r.URL.Query().Get("tab")
	if tab == "" {
		return ""
	}

	containing, err := p.modules.Containing(r, target.Path, target.Version)
	if err != nil || len(containing) == 0 {
		return ""
	}
	return tabURL(tab, target.Path, containing[0].Module)
}

// dirIn returns the directory of a package in its module.
func dirIn(modulePath, importPath string) string {
	return strings.TrimPrefix(importPath[len(modulePath):], "/")
}

// findPackage finds and opens the stored module that provides a package, preferring the longest
// module path. If no module has Go files there, it falls back to one that contains the directory.
func (p *codeHandler) findPackage(r *http.Request, target module.Version) (*stored.Version, *stored.Zip, error) {
	candidates, err := p.modules.Containing(r, target.Path, target.Version)
	if err != nil {
		return nil, nil, err
	}

	var withDir *stored.Version // the first candidate that has the directory, but no package in it
	var firstErr error          // the error of the first candidate whose zip is not stored
	for i, v := range candidates {
		// Opening a refused zip creates an audit record, so skip a refused module that the user
		// probably did not mean. That is the case if a module with a longer path has the directory,
		// or if v is not the longest match and its zip would first have to be fetched.
		isGuess := withDir != nil || (i > 0 && v.Zip.IsZero())
		if v.Refusal != nil && isGuess {
			continue
		}

		zip, err := p.open(r, v.Module)
		if err != nil {
			if v.Refusal != nil || layout.ErrorOf(err).Status != http.StatusNotFound {
				return nil, nil, err
			}
			firstErr = cmp.Or(firstErr, err)
			continue
		}

		dir := dirIn(v.Module.Path, target.Path)
		if zip.HasPackage(dir) {
			return v, zip, nil
		}
		hasDir := dir == "" || len(zip.Files(dir)) > 0
		if hasDir && withDir == nil && firstErr == nil {
			withDir = v
		}
		zip.Close()
	}

	if withDir != nil {
		zip, err := p.open(r, withDir.Module)
		return withDir, zip, err
	}

	if firstErr != nil {
		return nil, nil, firstErr
	}
	return nil, nil, p.noSuchPackage(r, target, candidates)
}

// noSuchPackage returns the 404 error for a package that none of the candidate modules provides.
// If possible, the error links to the module's other packages or versions.
func (p *codeHandler) noSuchPackage(r *http.Request, target module.Version, candidates []*stored.Version) error {
	notFoundErr := &layout.Error{
		Status: http.StatusNotFound,
		Text:   "no stored module has the package " + target.String(),
	}
	if len(candidates) > 0 {
		mv := candidates[0].Module
		notFoundErr.Text = mv.String() + " has no package " + target.Path
		notFoundErr.Link = layout.PackageURL(mv.Path, mv.Version)
		notFoundErr.Label = "See its packages"
	} else if others, _ := p.modules.Containing(r, target.Path, ""); len(others) > 0 {
		notFoundErr.Link = tabURL("versions", target.Path, others[0].Module)
		notFoundErr.Label = "See the stored versions"
	}
	return notFoundErr
}
