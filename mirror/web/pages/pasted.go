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
	"modmirror/mirror/web/stored"
)

// pastedRef is a package or module reference that a user has pasted into the search box.
type pastedRef struct {
	module.Version
	query, anchor string // including the leading "?" and "#"
}

// parsePasted extracts a package or module from a path, URL, import statement, go command or go.mod
// line. Even if ok is false, p.Path may be set, because it could name a standard library package.
func parsePasted(text string) (p pastedRef, ok bool) {
	text, ok = pathInStatement(text)
	if !ok {
		return p, false
	}

	const quotes = "\"'`“”<>(),;"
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

// pathInStatement returns the word that holds the path in an import statement, a go command or a
// go.mod line. For example, "require example.com/m v1.2.0 // indirect" gives
// "example.com/m@v1.2.0". A single word is returned as it is. For any other text, ok is false.
func pathInStatement(text string) (word string, ok bool) {
	text, _, _ = strings.Cut(text, " //")
	fields := strings.Fields(text)
	if n := len(fields); n > 1 && semver.IsValid(fields[n-1]) {
		fields = append(fields[:n-2], fields[n-2]+"@"+fields[n-1])
	}
	if len(fields) == 0 {
		return "", false
	}

	word = fields[len(fields)-1]
	isStatement := slices.Contains([]string{"go", "import", "require", "module"}, fields[0]) || word[0] == '"'
	return word, len(fields) == 1 || isStatement
}

// redirectForPasted returns the documentation URL if the search text identifies a stored package.
// Otherwise it returns "", and may set data.Outside or data.Fetch, so that the page links to an
// external site or offers to fetch the module.
func (p *searchHandler) redirectForPasted(r *http.Request, data *searchResults) string {
	ref, isPath := parsePasted(data.Query)
	importPath, anchor := cutIdentifier(ref.Path)
	if outside := layout.OutsideURL(importPath); outside != "" {
		data.Outside = link{importPath, outside + cmp.Or(ref.anchor, anchor)}
	}
	if !isPath {
		return ""
	}

	l := locator{site: p.config.Site, modules: p.config.Stored}
	if found, anchor := l.locate(r, ref.Version); found != "" {
		// Without a zip there is no documentation, but the module's page offers to fetch it.
		v, err := p.config.Stored.Find(r, module.Version{Path: found, Version: ref.Version.Version})
		if err == nil && v.State() == stored.ModOnly {
			return layout.ModuleURL(found, ref.Version.Version)
		}
		return layout.PackageURL(found, ref.Version.Version) + ref.query + cmp.Or(ref.anchor, anchor)
	}
	if strings.Contains(importPath, "/") {
		data.Fetch = module.Version{Path: importPath, Version: ref.Version.Version}
	}
	return ""
}

const maxGuesses = 3 // maximum number of packages in which findIdentifier looks for an identifier

// findIdentifier finds the first hit whose documentation contains an anchor such as "#Command", and
// returns a link to it. It returns "" if there is none.
func (p *searchHandler) findIdentifier(r *http.Request, hits []searchHit, anchor string) string {
	for _, h := range hits[:min(len(hits), maxGuesses)] {
		if h.Version == "" {
			continue
		}

		zip, err := p.config.Stored.Zip(r, module.Version{Path: h.Module, Version: h.Version}, p.config.Site.SlotAcquirer(r))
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
