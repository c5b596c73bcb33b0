package web

import (
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

// Rows of the lists on the front page.
const (
	ownRows     = 20
	releaseRows = 12
)

// home is the data of the template "home".
type home struct {
	layout.Frame
	Setup   setup
	Cluster Cluster
	Login   bool // some modules need a login

	HasOwn   bool              // the mirror serves private modules
	OwnTotal int               // number of private modules that the reader may read
	Own      []*stored.Version // latest versions of the most recently changed private modules
	OwnPaths []string          // paths of all these modules, shown in place of Own
	Releases []release
	Problem  string // why the lists are incomplete
}

// release is a version with the time of its arrival.
type release struct {
	*stored.Version
	At time.Time
}

func (p *Page) serveHome(w http.ResponseWriter, r *http.Request) (err error) {
	w.Header().Set("Vary", "Accept, User-Agent")
	if !layout.WantsHTML(r) {
		layout.SendText(w, r, http.StatusOK, p.setupText(r))
		return nil
	}
	h := home{Frame: p.frame(r, ""), Setup: p.setup(r), Login: p.config.needsLogin(),
		HasOwn: len(p.config.Entries.Served()) > 0}
	h.Title = "modmirror at " + h.Host
	if h.Cluster, err = p.clusterCache.cluster(r.Context(), p); err != nil {
		return err
	}
	if err := p.addModules(r, &h); err != nil { // the setup and the health are still worth showing
		h.Problem = layout.ErrorOf(err).Text
	}
	return templates.Render(w, r, http.StatusOK, "home", h)
}

// addModules adds the lists to h. Entries and counts include only modules that the reader may read.
func (p *Page) addModules(r *http.Request, h *home) error {
	own, public, err := p.arrivals.current(r, p.config)
	if err != nil {
		return err
	}
	hidden := func(a arrival) bool { return !p.config.Modules.Shows(r, a.Version) }
	own = slices.DeleteFunc(own, hidden)
	h.OwnTotal = len(own)
	for i, a := range own {
		if r.URL.Query().Has("all") {
			h.OwnPaths = append(h.OwnPaths, a.Path)
		} else if i < ownRows {
			v, err := p.config.Modules.Find(r, module.Version{Path: a.Path})
			if err != nil {
				return err
			}
			h.Own = append(h.Own, v)
		}
	}
	slices.Sort(h.OwnPaths)
	recent := slices.Concat(own[:min(len(own), maxPublic)], slices.DeleteFunc(public, hidden))
	slices.SortFunc(recent, newestFirst)
	for _, a := range recent {
		v, err := p.config.Modules.Find(r, a.Version)
		if err != nil {
			return err
		}
		if v.State() == stored.Verified {
			h.Releases = append(h.Releases, release{v, a.at})
		}
		if len(h.Releases) == releaseRows {
			break
		}
	}
	return nil
}

// LeadToDocs redirects a browser from /IMPORT/PATH to the documentation of that package. All other
// requests go to next, so the answers of the GOPROXY protocol are unchanged. It does not read the
// catalog, so it reveals nothing about the path.
func LeadToDocs(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/@") || r.Method != http.MethodGet && r.Method != http.MethodHead ||
			!layout.WantsHTML(r) || r.URL.Query().Has("go-get") {
			next.ServeHTTP(w, r)
			return
		}
		mv, dir, err := layout.ParseTarget(r, "/")
		if err != nil {
			next.ServeHTTP(w, r)
			return
		}
		layout.Redirect(w, r, layout.PackageURL(path.Join(mv.Path, dir), mv.Version))
	})
}
