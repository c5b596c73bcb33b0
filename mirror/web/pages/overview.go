package pages

import (
	"context"
	"embed"
	"html/template"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

//go:embed assets/overview.* assets/moduleinfo.html assets/status.html assets/versions.html
var overviewAssets embed.FS

var overviewTemplates = layout.NewTemplates(overviewAssets, template.FuncMap{
	"proofURL": func(mv module.Version) string { return "/prove/" + strings.Join(escaped(mv), "@") },
	"fileURL":  func(mv module.Version, ext string) string { return "/" + strings.Join(escaped(mv), "/@v/") + "." + ext },
	"minute":   func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") },
	"entry":    func(f layout.Frame, v *stored.Version) versionRow { return versionRow{Frame: f, Version: v} },
})

// escaped returns the path and the version of a valid mv as the GOPROXY protocol spells them.
func escaped(mv module.Version) []string {
	path, _ := module.EscapePath(mv.Path)
	version, _ := module.EscapeVersion(mv.Version)
	return []string{path, version}
}

// OverviewConfig configures the pages of modules. All fields are required.
type OverviewConfig struct {
	Site    *layout.Site
	Modules *stored.Modules
	// Copies says where each of some versions is stored. It may ask other nodes.
	Copies func(context.Context, []module.Version) ([]Copies, error)
}

// Copies says since when the cluster has a version, and which nodes have its zip.
type Copies struct {
	Committed time.Time // the last change of the manifest; zero: unknown
	Holders   []Holder  // one for each node, and one for the bucket
}

// Holder says whether one node has a zip.
type Holder struct {
	Node, Zone string
	Holds      bool
	Known      bool // false: the node gave no answer, so ignore Holds
	Cache      bool // the node keeps only the zips in recent use
}

type overviewHandler struct {
	OverviewConfig
	contents *lru.Cache[contentsKey, *contents]
}

const overviewPrefix = "/modules/"

// NewOverview returns the handler of the page of a module.
//
//	GET  /modules/PATH[@VERSION]               status, README, packages, go.mod and licences
//	GET  /modules/PATH[@VERSION]?tab=versions  all versions, newest first, with their proofs
//	GET  /modules/PATH?format=json             the same list; with @VERSION, that version alone
//	GET  /modules/PATH@VERSION/FILE            a raster image of the README
//	POST /modules/PATH                         fetches the field "version"; PATH may be a package
func NewOverview(c OverviewConfig) http.Handler {
	s := &overviewHandler{c, lru.New[contentsKey, *contents](16 << 20)}
	return c.Site.Handler(s.serve)
}

func (s *overviewHandler) serve(w http.ResponseWriter, r *http.Request) error {
	if r.Method != http.MethodPost {
		if isQuery, err := (locator{s.Site, s.Modules}).resolveQuery(w, r); isQuery {
			return err
		}
	}

	mv, file, err := layout.ParseTarget(r, overviewPrefix)
	switch {
	case err != nil:
		return err
	case r.Method == http.MethodPost:
		return s.fetch(w, r, mv)
	case file != "":
		return s.serveImage(w, r, mv, file)
	}

	v, err := s.Modules.Find(r, mv)
	switch q := r.URL.Query(); {
	case artifact.IsAbsent(err) && layout.WantsHTML(r) && !layout.WantsJSON(r):
		return s.serveMissing(w, r, mv, err)
	case err != nil:
		return err
	case layout.WantsJSON(r) && mv.Version != "":
		s.Modules.AddDates(r, v)
		return layout.SendJSON(w, r, statusOf(v))
	case layout.WantsJSON(r), q.Get("tab") == "versions", q.Has("from"):
		return s.serveVersions(w, r, v)
	}
	return s.serveOverview(w, r, v)
}

// versionRow is the data of the templates about one version.
type versionRow struct {
	layout.Frame
	*stored.Version
	Copies
}

// Retraction returns the reason why the version is retracted, or "" if it is not.
func (e versionRow) Retraction() string {
	reason, ok := e.Notices.Retraction(e.Module.Version)
	switch {
	case !ok:
		return ""
	case reason == "":
		return "The author gave no reason."
	}
	return reason
}

const recentVersions = 8 // versions that the overview lists beside the README

// overviewPage is the data of the template "overview".
type overviewPage struct {
	layout.Frame
	Header     layout.ModuleHeader
	V          *stored.Version
	Contents   *contents
	Problem    string // why Contents lacks the zip's parts
	Recent     versionList
	Dates      map[string]dated // the date of each version in Recent
	ModuleInfo moduleInfo
}

func (s *overviewHandler) serveOverview(w http.ResponseWriter, r *http.Request, v *stored.Version) (err error) {
	page := overviewPage{Frame: s.Site.Frame(r, v.Module.Path+" "+v.Module.Version), V: v}
	page.Header = v.Header(page.Frame, "Overview")
	if page.Recent, err = s.list(r, v, "", recentVersions, false); err != nil {
		return err
	}

	s.Modules.AddDates(r, append([]*stored.Version{v}, page.Recent.Versions...)...)
	page.ModuleInfo = moduleInfoOf(r, s.Modules, v, page.Root, v.Module.Path)
	page.Dates = map[string]dated{}
	for _, other := range page.Recent.Versions {
		page.Dates[other.Module.Version] = dateOf(r, s.Modules, other)
	}

	page.Contents, err = s.contentsOf(r, v, page.Root)
	if err != nil { // the status is still worth showing
		page.Contents = new(contents)
		page.Problem = layout.ErrorOf(err).Text
	}

	status := http.StatusOK
	if v.State() == stored.NotStored {
		status = http.StatusNotFound
	}
	return overviewTemplates.Render(w, r, status, "overview", page)
}

// serveMissing offers to fetch a module. It names the stored modules above the path.
func (s *overviewHandler) serveMissing(w http.ResponseWriter, r *http.Request, mv module.Version, missing error) error {
	containing, err := s.Modules.Containing(r, mv.Path, mv.Version)
	if err != nil {
		return err
	}
	if module.CheckPath(mv.Path) != nil || mv.Version != "" {
		return missing
	}

	spellings := slices.DeleteFunc(s.Modules.Spellings(r, mv.Path), func(p string) bool { return len(p) != len(mv.Path) })
	return overviewTemplates.Render(w, r, http.StatusNotFound, "missing", struct {
		layout.Frame
		Path       string
		Containing []*stored.Version
		Spellings  []string
	}{s.Site.Frame(r, mv.Path), mv.Path, containing, spellings})
}
