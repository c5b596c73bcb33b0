package web

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

// Maximum number of rows in each list on the front page.
const (
	privateRows = 20
	releaseRows = 8
	storedRows  = 8
	usedRows    = 8
)

const maxCandidates = 250 // how many modules are examined to fill a list

const recentFor = 30 * 24 * time.Hour // how long a release counts as recent

// homePage is the data for the "home" template.
type homePage struct {
	layout.Frame
	Setup   setup
	Cluster Cluster
	Login   bool // whether clients must log in to download some modules

	ServesPrivate bool // the mirror serves private modules
	OwnTotal      int  // number of private modules that the reader may read
	// Own lists the most recently updated private modules, each at its latest version.
	Own []privateModule
	// OwnPaths lists every private module that the user may read. It is filled in instead of Own if
	// the URL has the "all" parameter.
	OwnPaths  []string
	Inventory stored.Inventory
	Stored    []storedRow
	MostUsed  []*stored.Version
	Releases  []*stored.Version
	Problem   string // error message, if the module lists could not be loaded completely
}

// storedRow is a recently stored version.
type storedRow struct {
	*stored.Version
	At time.Time // zero if unknown
}

func (p *Page) serveHome(w http.ResponseWriter, r *http.Request) (err error) {
	w.Header().Add("Vary", "Accept, User-Agent")
	if !layout.WantsHTML(r) {
		layout.SendText(w, r, http.StatusOK, p.setupText(r))
		return nil
	}

	h := homePage{
		Frame:         p.frame(r, ""),
		Setup:         p.setup(r),
		Login:         p.config.needsLogin(),
		ServesPrivate: len(p.config.Entries.Served()) > 0,
	}
	h.OwnSearch = true
	h.Title = "modmirror at " + h.Host
	if h.Cluster, err = p.cluster(r.Context()); err != nil {
		return err
	}

	if err := p.addModules(r, &h); err != nil { // on error, still show the setup instructions and health
		h.Problem = layout.ErrorOf(err).Text
	}
	return templates.Render(w, r, http.StatusOK, "home", h)
}

// addModules fills in the front page's lists and totals. They include only modules that the reader
// may read.
func (p *Page) addModules(r *http.Request, h *homePage) error {
	own, public, err := p.visibleModules(r)
	if err != nil {
		return err
	}

	slices.SortFunc(own, newestFirst)
	if err := p.addPrivateModules(r, h, own); err != nil {
		return err
	}

	all := slices.Concat(own, public)
	h.Inventory = p.inventoryOf(r, all)
	if h.MostUsed, err = p.mostUsed(r, h.Inventory); err != nil {
		return err
	}

	withZip := slices.DeleteFunc(all, func(a arrival) bool { return a.zips == 0 })
	if h.Stored, err = p.recentlyStored(r, withZip); err != nil {
		return err
	}
	h.Releases, err = p.recentReleases(r, withZip)
	return err
}

func (p *Page) addPrivateModules(r *http.Request, h *homePage, own []arrival) error {
	h.OwnTotal = len(own)

	for i, a := range own {
		if r.URL.Query().Has("all") {
			h.OwnPaths = append(h.OwnPaths, a.Path)
		} else if i < privateRows {
			v, err := p.config.Modules.Find(r, module.Version{Path: a.Path})
			if err != nil {
				return err
			}
			h.Own = append(h.Own, privateModule{Version: v})
		}
	}
	slices.Sort(h.OwnPaths)
	p.addSynopses(r, h.Own)
	return nil
}

// firstServed returns the first of the candidates that the client can download, up to limit. An
// empty version means the latest.
func (p *Page) firstServed(r *http.Request, candidates []module.Version, limit int) ([]*stored.Version, error) {
	var list []*stored.Version
	for _, mv := range candidates[:min(len(candidates), maxCandidates)] {
		v, err := p.config.Modules.Find(r, mv)
		if mirror.StatusOf(err) >= http.StatusInternalServerError {
			return nil, err
		}

		if err == nil && v.State() == stored.Verified {
			list = append(list, v)
		}
		if len(list) == limit {
			break
		}
	}
	return list, nil
}

// mostUsed returns the latest versions of the modules with the most downloads.
func (p *Page) mostUsed(r *http.Request, v stored.Inventory) ([]*stored.Version, error) {
	var used []module.Version
	for path, m := range v.Modules {
		if m.Downloads > 0 {
			used = append(used, module.Version{Path: path})
		}
	}

	slices.SortFunc(used, func(a, b module.Version) int {
		byUse := cmp.Compare(v.Modules[b.Path].Downloads, v.Modules[a.Path].Downloads)
		return cmp.Or(byUse, cmp.Compare(a.Path, b.Path))
	})
	return p.firstServed(r, used, usedRows)
}

// recentlyStored returns the versions that were stored last, one for each module. It sorts modules.
func (p *Page) recentlyStored(r *http.Request, modules []arrival) (rows []storedRow, _ error) {
	slices.SortFunc(modules, newestFirst)
	var candidates []module.Version
	for _, a := range modules {
		candidates = append(candidates, a.Version)
	}

	served, err := p.firstServed(r, candidates, storedRows)
	for _, v := range served {
		rows = append(rows, storedRow{Version: v, At: p.config.Modules.StoredAt(r, v)})
	}
	return rows, err
}

// recentReleases returns the latest versions of the given modules, if they are recent. It goes by
// release date, so an old version is omitted even if it was first fetched today. It sorts modules.
func (p *Page) recentReleases(r *http.Request, modules []arrival) ([]*stored.Version, error) {
	slices.SortFunc(modules, newestFirst)
	isOld := func(mv module.Version) bool { _, ok := p.oldReleases.Get(mv); return ok }

	var list []*stored.Version
	for _, a := range modules[:min(len(modules), maxCandidates)] {
		if a.zips == 1 && isOld(a.Version) {
			continue // no other version can be shown
		}

		offer, err := p.config.Modules.Offer(r, a.Path, nil)
		if err != nil {
			return nil, err
		}
		latest := module.Version{Path: a.Path, Version: offer.Shown}
		if offer.Shown == "" || offer.Omitted[offer.Shown] != "" || isOld(latest) {
			continue
		}

		status, err := p.config.Modules.Status(r, latest)
		if err != nil {
			return nil, err
		}
		list = append(list, &stored.Version{Status: status})
	}
	p.config.Modules.AddDates(r, list...)

	list = slices.DeleteFunc(list, func(v *stored.Version) bool {
		age := p.now().Sub(v.Released)
		if age > recentFor && !v.Released.IsZero() {
			// Remember that this release is old, so that later requests skip it.
			const entryBytes, noExpiry = 256, 0
			p.oldReleases.Put(v.Module, struct{}{}, entryBytes, noExpiry)
		}

		isInFuture := age < -time.Hour // authors control the timestamp, and can post-date a release
		return v.State() != stored.Verified || age > recentFor || isInFuture
	})
	slices.SortStableFunc(list, func(a, b *stored.Version) int { return b.Released.Compare(a.Released) })
	list = list[:min(len(list), releaseRows)]

	// Load the advisories and retractions only for the few versions that the page shows.
	for i, v := range list {
		complete, err := p.config.Modules.Find(r, v.Module)
		if err != nil {
			return nil, err
		}
		list[i] = complete
	}
	return list, nil
}
