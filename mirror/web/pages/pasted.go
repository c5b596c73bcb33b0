package pages

import (
	"cmp"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/web/layout"
)

// pasted is a search text that names one package or module.
type pasted struct {
	module.Version
	query, anchor string // including the leading "?" and "#"
}

// parsePasted reads a path, a URL, an import, a go command or a line of a go.mod.
func parsePasted(text string) (p pasted, ok bool) {
	const quotes = "\"'`“”<>(),;"
	text, _, _ = strings.Cut(text, " //")
	fields := strings.Fields(text)
	if n := len(fields); n > 1 && semver.IsValid(fields[n-1]) {
		fields = append(fields[:n-2], fields[n-2]+"@"+fields[n-1])
	}
	if len(fields) == 0 {
		return p, false
	}

	text = fields[len(fields)-1]
	isStatement := slices.Contains([]string{"go", "import", "require", "module"}, fields[0]) || text[0] == '"'
	if len(fields) > 1 && !isStatement {
		return p, false
	}

	text = strings.TrimSuffix(strings.Trim(text, quotes), "/...")
	// A path with a final slash asks for the modules below it.
	isPrefix := strings.HasSuffix(text, "/") && !strings.Contains(text, "//")
	for _, prefix := range []string{"https://", "http://", "www.", "pkg.go.dev/", "godoc.org/"} {
		text = strings.TrimPrefix(text, prefix)
	}
	u, err := url.Parse("/" + text)
	if err != nil || isPrefix {
		return p, false
	}

	if u.RawQuery != "" {
		p.query = "?" + u.Query().Encode()
	}
	if u.Fragment != "" {
		p.anchor = "#" + u.EscapedFragment()
	}

	target := strings.Trim(u.Path, "/")
	mv, dir, err := layout.SplitTarget(target)
	if err != nil {
		p.Path = target // it may be in the standard library
		return p, false
	}
	p.Version = module.Version{Path: path.Join(mv.Path, dir), Version: mv.Version}
	return p, module.CheckImportPath(p.Path) == nil
}

// pageOfPasted returns the page of the stored package that the search text names. If there is none,
// it sets data.Outside or data.Fetch, which offer other ways to reach the package.
func (p *searchHandler) pageOfPasted(r *http.Request, data *searchResults) string {
	text, isPath := parsePasted(data.Query)
	importPath, anchor := cutName(text.Path)
	if outside := layout.OutsideURL(importPath); outside != "" {
		data.Outside = link{importPath, outside + cmp.Or(text.anchor, anchor)}
	}
	if !isPath {
		return ""
	}

	if found, anchor := (locator{p.config.Site, p.config.Stored}).locate(r, text.Version); found != "" {
		return layout.PackageURL(found, text.Version.Version) + text.query + cmp.Or(text.anchor, anchor)
	}
	if strings.Contains(importPath, "/") {
		data.Fetch = module.Version{Path: importPath, Version: text.Version.Version}
	}
	return ""
}

const maxGuesses = 3 // packages whose documentation one search reads

// pageOfName returns the link to an anchor in the first of the hits that has it, or "".
func (p *searchHandler) pageOfName(r *http.Request, hits []searchHit, anchor string) string {
	for _, h := range hits[:min(len(hits), maxGuesses)] {
		if h.Version == "" {
			continue
		}

		zip, err := p.config.Stored.Zip(r, module.Version{Path: h.Module, Version: h.Version}, p.config.Site.Turns(r))
		if err != nil {
			continue
		}

		importPath := cmp.Or(h.Package, h.Module)
		docs, err := zip.Docs(dirIn(h.Module, importPath), "")
		zip.Close()
		if err == nil && strings.Contains(string(docs.Body), ` id="`+anchor[1:]+`"`) {
			return layout.PackageURL(importPath, h.Version) + anchor
		}
	}
	return ""
}
