package pages

import (
	"cmp"
	"context"
	"embed"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/units"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/licence"
	"modmirror/mirror/web/browse/index"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

//go:embed assets/search.* assets/dependents.html
var searchAssets embed.FS
var searchTemplates = layout.NewTemplates(searchAssets, nil)

const (
	maxQueryLen = 200 // maximum length of the search text, in bytes
	hitsPerPage = 50
)

// SearchConfig configures [NewSearch]. All fields are required.
type SearchConfig struct {
	Site   *layout.Site
	Stored *stored.Modules
	Index  *index.Index
	// Inventory returns the size and use of the modules that the sender of a request may see.
	Inventory func(*http.Request) (stored.Inventory, error)
	// Licence returns the licence of a stored public version, or "" if it is not known.
	Licence func(context.Context, module.Version) (licence.Expression, error)
	// Wait is how long a page waits for indexing to finish. After that, the page is shown with a
	// warning that the results may be incomplete.
	Wait time.Duration
	// Who looks up in the ledger which clients have downloaded a module. It returns only the rows
	// that the sender of the request may see.
	Who func(*http.Request, module.Version) (ledger.Answer, error)
	// Advised looks up an advisory by its id or alias, among those that the sender may see.
	Advised func(r *http.Request, id string) (Advised, error)
}

type searchHandler struct{ config SearchConfig }

// NewSearch returns the handler for the pages that are backed by the search index:
//
//	GET /search?q=TEXT         packages by name, path and synopsis; private ones also by exported name
//	GET /search?q=CVE-2030-1   the modules with stored versions that an advisory affects
//	GET /search?sort=size      all modules, with their size and use
//	GET /dependents/MODULE     the stored modules that require a module, and the clients that fetched it
//
// All accept page=N and format=json. Modules that the user may not download never affect the
// results.
func NewSearch(c SearchConfig) http.Handler { return &searchHandler{c} }

// ServeHTTP implements [http.Handler].
func (p *searchHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	serve := p.serveDependents
	if r.URL.Path == "/search" {
		serve = p.serveSearch
	}
	p.config.Site.CompressingHandler(serve).ServeHTTP(w, r)
}

// indexReader implements [index.Reader] for one request.
type indexReader struct {
	modules *stored.Modules
	request *http.Request
}

func (r indexReader) MayRead(path string) bool     { return r.modules.MayRead(r.request, path) == nil }
func (r indexReader) Shows(mv module.Version) bool { return r.modules.Shows(r.request, mv) }

func (r indexReader) MayDownload(mv module.Version) bool {
	status, err := r.modules.Status(r.request, mv)
	return err == nil && status.Refusal == nil && !status.Zip.IsZero()
}

// paging holds the pagination state of a list: its total length and the adjacent page numbers.
type paging struct {
	Total int `json:"total"`
	Prev  int `json:"-"`
	Next  int `json:"nextPage,omitempty"`
}

// requestedPage returns the requested page number, starting at 1.
func requestedPage(r *http.Request) int {
	n, _ := strconv.Atoi(r.URL.Query().Get("page"))
	return min(max(n, 1), 1<<20)
}

func newPaging(page, size, total int) paging {
	p := paging{Total: total, Prev: page - 1}
	if page*size < total {
		p.Next = page + 1
	}
	return p
}

// searchResults is the data for the "search" template, and also the JSON response.
type searchResults struct {
	layout.Frame `json:"-"`
	Hits         []searchHit `json:"hits"`
	paging
	// Incomplete holds messages that tell the user why some search results may be missing.
	Incomplete []string `json:"incomplete,omitempty"`

	Advisory string `json:"advisory,omitempty"` // set if the query names a known advisory

	All moduleList `json:"-"` // set if the query is empty

	// Fetch is set if the query is the path of a module or package that is not stored. The page
	// then offers to fetch it.
	Fetch   module.Version `json:"-"`
	Outside link           `json:"-"` // external link, if the query is a standard library package
}

type searchHit struct {
	index.Hit
	stored.Summary                    // set if the query is empty
	Latest         string             `json:"latest,omitempty"`
	Licence        licence.Expression `json:"license,omitempty"` // set if the query is empty

	// Described is the stored version that the synopsis, the licence and the badges describe.
	Described string         `json:"-"`
	Badges    []layout.Badge `json:"-"`
}

const stillIndexingText = "This node is still indexing the stored modules. Reload the page in a moment."

func (p *searchHandler) serveSearch(w http.ResponseWriter, r *http.Request) error {
	text := strings.TrimSpace(r.URL.Query().Get("q"))
	if len(text) > maxQueryLen {
		return layout.BadRequest("the search text is too long; the limit is %d bytes", maxQueryLen)
	}

	data := searchResults{
		Frame: p.config.Site.Frame(r, cmp.Or(text, "All modules")+": modmirror"),
		Hits:  []searchHit{},
	}
	data.Query = text

	if err := p.searchAdvisory(r, text, &data); err != nil {
		return err
	}
	if data.Advisory != "" {
		return data.send(w, r)
	}

	isBrowser := layout.WantsHTML(r) && !layout.WantsJSON(r)
	if isBrowser {
		if to := p.redirectForPasted(r, &data); to != "" {
			layout.Redirect(w, r, to)
			return nil
		}
	}

	if text == "" {
		var err error
		if data.All, err = p.listModules(r); err != nil {
			return err
		}
	}
	if err := p.search(r, text, &data); err != nil {
		return err
	}

	if text == "" {
		p.addLicences(r.Context(), data.Hits)
	}

	// Identifiers in public packages are not indexed. So if "cobra.Command" finds nothing, search
	// for "cobra" instead.
	if qualifier, anchor := cutIdentifier(text); data.Total == 0 && anchor != "" {
		data.Incomplete = nil
		if err := p.search(r, qualifier, &data); err != nil {
			return err
		}

		if isBrowser && data.Outside.URL == "" {
			if to := p.findIdentifier(r, data.Hits, anchor); to != "" {
				layout.Redirect(w, r, to)
				return nil
			}
		}
	}

	return data.send(w, r)
}

func (data searchResults) send(w http.ResponseWriter, r *http.Request) error {
	if layout.WantsJSON(r) {
		return layout.SendJSON(w, r, data)
	}
	return searchTemplates.Render(w, r, http.StatusOK, "search", data)
}

// search adds the requested page of hits to data, with warnings if the index is incomplete.
func (p *searchHandler) search(r *http.Request, text string, data *searchResults) error {
	reader := indexReader{p.config.Stored, r}
	waitCtx, cancel := context.WithTimeout(r.Context(), p.config.Wait)
	defer cancel()
	if !p.config.Index.Update(waitCtx) {
		data.Incomplete = append(data.Incomplete, stillIndexingText)
	}
	p.config.Index.UpdateNames(waitCtx, reader, text)

	_, done, err := p.config.Site.AcquireSlot(r)
	if err != nil {
		return err
	}
	defer done()

	page := requestedPage(r)
	found := p.config.Index.Search(reader, text, data.All.sortedPaths(), (page-1)*hitsPerPage, hitsPerPage)
	data.paging = newPaging(page, hitsPerPage, found.Total)

	if found.Pending > 0 {
		data.Incomplete = append(data.Incomplete, "The packages of "+
			units.Count(found.Pending, "module")+" are not indexed yet. Reload the page in a moment.")
	}
	if found.InBucket > 0 && text != "" {
		data.Incomplete = append(data.Incomplete, "This node has not read "+units.Count(found.InBucket, "module")+
			" from its bucket. To find a package there, add the name of its module, as in testify/assert.")
	}
	if found.Cut > 0 {
		data.Incomplete = append(data.Incomplete, "Some packages of "+
			units.Count(found.Cut, "module")+" exceed the size limit of the index.")
	}

	p.addHits(r, found.Hits, data)
	return nil
}

func (p *searchHandler) addHits(r *http.Request, hits []index.Hit, data *searchResults) {
	for _, h := range hits {
		row := searchHit{Hit: h, Summary: data.All.Modules[h.Module], Described: h.Version}
		if v, err := p.config.Stored.Find(r, module.Version{Path: h.Module, Version: h.Version}); err == nil {
			row.Latest, row.Described = v.Latest, v.Module.Version
			isModuleRow := h.Package == "" && data.Advisory == ""
			row.Badges = badgesOf(v, isModuleRow)
		}
		data.Hits = append(data.Hits, row)
	}
}

// badgesOf returns the warnings about v for a row of the results. The row of a module begins with its
// latest version. If that is not v, the badges name v.
func badgesOf(v *stored.Version, isModuleRow bool) []layout.Badge {
	badges := slices.DeleteFunc(v.Badges(), func(b layout.Badge) bool { return b.State == layout.OK })
	if isModuleRow && v.Latest != "" && v.Latest != v.Module.Version {
		for i, b := range badges {
			badges[i].Text = v.Module.Version + ": " + b.Text
		}
	}
	return append(badges, v.ModuleBadges()...)
}
