package web

import (
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

// Maximum number of rows in each list on the front page.
const (
	privateRows = 20
	releaseRows = 12
)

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
	OwnPaths []string
	Releases []*stored.Version
	Problem  string // error message, if the module lists could not be loaded completely
}

func (p *Page) serveHome(w http.ResponseWriter, r *http.Request) (err error) {
	w.Header().Set("Vary", "Accept, User-Agent")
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
	h.Title = "modmirror at " + h.Host
	if h.Cluster, err = p.cluster(r.Context()); err != nil {
		return err
	}

	if err := p.addModules(r, &h); err != nil { // on error, still show the setup instructions and health
		h.Problem = layout.ErrorOf(err).Text
	}
	return templates.Render(w, r, http.StatusOK, "home", h)
}

// addModules fills in the front page's lists of private modules and recent releases. The lists and
// their counts include only modules that the reader may read.
func (p *Page) addModules(r *http.Request, h *homePage) error {
	own, public, err := p.arrivals.current(r, p.config)
	if err != nil {
		return err
	}

	modules := p.config.Modules
	removed := modules.Removed(r.Context())
	hidden := func(a arrival) bool {
		if !modules.Shows(r, a.Version) {
			return true
		}
		// If this version was removed, the module stays listed as long as it has another version.
		return removed[a.Version] && !modules.Has(r, a.Path)
	}
	own = slices.DeleteFunc(own, hidden)
	h.OwnTotal = len(own)

	for i, a := range own {
		if r.URL.Query().Has("all") {
			h.OwnPaths = append(h.OwnPaths, a.Path)
		} else if i < privateRows {
			v, err := modules.Find(r, module.Version{Path: a.Path})
			if err != nil {
				return err
			}
			h.Own = append(h.Own, privateModule{Version: v})
		}
	}
	slices.Sort(h.OwnPaths)
	p.addSynopses(r, h.Own)

	candidates := slices.Concat(own[:min(len(own), maxPublic)], public)
	candidates = slices.DeleteFunc(candidates, func(a arrival) bool {
		_, isOld := p.oldReleases.Get(a.Version)
		return isOld || hidden(a)
	})
	h.Releases, err = p.recentReleases(r, candidates)
	return err
}

// recentReleases returns the most recently released of the given versions. It goes by release date,
// so an old version is omitted even if it was first fetched today.
func (p *Page) recentReleases(r *http.Request, candidates []arrival) ([]*stored.Version, error) {
	var list []*stored.Version
	for _, a := range candidates {
		status, err := p.config.Modules.Status(r, a.Version)
		if err != nil {
			return nil, err
		}
		list = append(list, &stored.Version{Status: status})
	}
	p.config.Modules.AddDates(r, list...)

	list = slices.DeleteFunc(list, func(v *stored.Version) bool {
		age := p.now().Sub(v.Released)
		if age > recentFor && !v.Released.IsZero() {
			// Remember that this release is old, so that addModules skips it in later requests.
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
