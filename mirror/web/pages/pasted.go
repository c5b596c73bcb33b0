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

// pasted is a package or module reference that a user has pasted into the search box.
type pasted struct {
	module.Version
	query, anchor string // including the leading "?" and "#"
}

// parsePasted extracts a package or module from a path, URL, import statement, go command or go.mod
// line.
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
	// A trailing slash means a search for all modules under that path, not for one package.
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

// pageOfPasted returns the documentation URL if the search text identifies a stored package.
// Otherwise it returns "", and may set data.Outside to offer an external link or data.Fetch to
// offer a fetch.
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

const maxGuesses = 3 // maximum number of packages in which pageOfName looks for an identifier

// pageOfName finds the first hit whose documentation contains an anchor such as "#Command", and
// returns a link to it. It returns "" if there is none.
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
