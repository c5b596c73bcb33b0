package pages

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/browse/diff"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

//go:embed assets/changes.*
var changesAssets embed.FS
var changesTemplates = layout.NewTemplates(changesAssets, nil)

const (
	changesPageFiles = 100
	changesPageLines = 5000    // lines that a page shows, over all its files
	changesPageBytes = 8 << 20 // bytes that a page compares, over all its files
	maxChoices       = 500     // versions in the form
	maxRefused       = 50      // earlier versions that findFrom tries
	maxListed        = 200     // unchecked files that a page lists
	reportCacheBytes = 16 << 20

	// incompleteReportTTL is how long a report that hit a limit is cached. It may be complete when
	// the node is less busy.
	incompleteReportTTL = time.Minute
)

// Limits of a file among others, and of a file on a page of its own.
var (
	amongOthers = diff.Limits{Bytes: 1 << 20, Lines: 400}
	alone       = diff.Limits{Bytes: 8 << 20, Lines: 20_000}
)

type changesHandler struct {
	site    *layout.Site
	stored  *stored.Modules
	reports *lru.Cache[[2]string, *diff.Report] // by the keys of both zips
}

// NewChanges returns the handler of the page that shows what changed between two versions:
//
//	GET  /diff/MODULE?from=VERSION&to=VERSION
//	POST /diff/MODULE?from=VERSION&to=VERSION   fetches both versions first
//
// The parameter "to" defaults to the latest version, and "from" to the stored version before that.
// "page" selects further files, "file" selects one file, and "format=json" omits the lines.
//
// An admin also gets refused versions, stored or not. If there is no earlier version, all of a
// refused version counts as new.
func NewChanges(site *layout.Site, modules *stored.Modules) http.Handler {
	p := &changesHandler{site, modules, lru.New[[2]string, *diff.Report](reportCacheBytes)}
	return site.Handler(p.serve)
}

// comparison is the data of the template "changes".
type comparison struct {
	layout.Frame
	Header         layout.ModuleHeader
	Path, From, To string
	Choices        []string
	Problem        *layout.Error // why there is no report
	Missing        []string      // versions that the reader can fetch
	Refused        []string      // versions that only an admin sees

	*diff.Report
	New, Known       []diff.ImportGroup // new for the module, or only for some files
	NewModules       []diff.Requirement
	Packages         []diff.Package // Report.API in reading order
	MoreImports      int            // number of imports that do not fit on the page
	UncheckedFiles   []string
	Shown            []changedFile
	Only             string // the one file that was asked for
	Page, Prev, Next int    // 0: there is none
}

type changedFile struct {
	diff.File
	*diff.Text // nil: the page is full
}

// URL returns the address of the comparison with one more parameter.
func (p *comparison) URL(key string, value any) string {
	return layout.DiffURL(p.Path, p.From, p.To) + "&" + key + "=" + url.QueryEscape(fmt.Sprint(value))
}

func (p *changesHandler) serve(w http.ResponseWriter, r *http.Request) error {
	target, _, err := layout.ParseTarget(r, "/diff/")
	if err != nil {
		return err
	}

	query := r.URL.Query()
	to, err := p.stored.Find(r, module.Version{Path: target.Path, Version: cmp.Or(query.Get("to"), target.Version)})
	if err != nil {
		return err
	}

	held, err := p.stored.Versions(r, target.Path, true)
	if err != nil {
		return err
	}
	stored.Sort(held)
	from, err := p.findFrom(r, to, query.Get("from"), held)
	if err != nil {
		return err
	}

	if r.Method == http.MethodPost {
		return p.fetch(w, r, from, to)
	}

	data := &comparison{
		Frame: p.site.Frame(r, "Changes in "+to.Module.String()),
		Path:  target.Path,
		To:    to.Module.Version,
		Only:  query.Get("file"),
	}
	data.Header = to.Header(data.Frame, "Changes")
	if from != nil {
		data.From = from.Module.Version
	}
	data.Choices = p.choices(r, data, held)

	status := http.StatusOK
	if err := p.compare(r, data, from, to); err != nil {
		data.Problem = layout.ErrorOf(err)
		status = data.Problem.Status
		if layout.WantsJSON(r) || !layout.WantsHTML(r) || data.Problem.Link == "" {
			return err
		}
	}

	if layout.WantsJSON(r) {
		return layout.SendJSON(w, r, struct {
			Module string `json:"module"`
			From   string `json:"from"` // "": no earlier version is stored
			To     string `json:"to"`
			*diff.Report
		}{data.Path, data.From, data.To, data.Report})
	}
	return changesTemplates.Render(w, r, status, "changes", data)
}

// choices returns the versions in the form, newest first.
func (p *changesHandler) choices(r *http.Request, data *comparison, held []string) []string {
	listed, _ := p.stored.Listed(r, data.Path) // after an error, the form offers only stored versions
	listed = slices.Clone(listed)
	stored.Sort(listed)

	all := slices.Concat(held[:min(len(held), maxChoices)], listed[:min(len(listed), maxChoices)], []string{data.To})
	if data.From != "" {
		all = append(all, data.From)
	}
	stored.Sort(all)
	return slices.Compact(all)
}

// isMissing reports whether v needs a fetch that no known rule forbids. v may be nil.
func isMissing(v *stored.Version) bool { return v != nil && v.Refusal == nil && v.Zip.IsZero() }

// fetch stores both versions as a download would, and redirects back to the comparison.
func (p *changesHandler) fetch(w http.ResponseWriter, r *http.Request, from, to *stored.Version) error {
	if _, err := layout.ReadForm(w, r, 1<<10); err != nil {
		return err
	}

	back := "/diff/" + to.Module.Path + "?" + r.URL.Query().Encode()
	if !r.URL.Query().Has("to") {
		back += "&to=" + url.QueryEscape(to.Module.Version)
	}

	for _, v := range []*stored.Version{from, to} {
		if !isMissing(v) {
			continue
		}

		_, err := p.stored.Fetch(r, v.Module)
		if err == nil {
			continue
		}

		// The fetch may have shown that the policy holds the version back. The comparison handles that.
		if status, statusErr := p.stored.Status(r, v.Module); statusErr != nil || status.Refusal == nil {
			e := *layout.ErrorOf(err)
			e.Link, e.Label = back, "Back to the comparison"
			return &e
		}
	}

	layout.Redirect(w, r, back)
	return nil
}

// findFrom returns the named version, or else the last one before to that clients can download, or nil.
func (p *changesHandler) findFrom(r *http.Request, to *stored.Version, name string,
	held []string) (*stored.Version, error) {
	if name != "" {
		if mv := (module.Version{Path: to.Module.Path, Version: name}); !artifact.IsCanonical(mv) {
			return nil, layout.NotFound("%.100q is not a version of %s", name, mv.Path)
		}
		return p.stored.Sibling(r, to, name)
	}

	earlier := slices.DeleteFunc(slices.Clone(held),
		func(v string) bool { return stored.Compare(v, to.Module.Version) >= 0 })
	for _, name := range earlier[:min(len(earlier), maxRefused)] {
		if v, err := p.stored.Sibling(r, to, name); err != nil || v.Refusal == nil {
			return v, err
		}
	}
	return nil, nil
}

// compare fills in the report and the lines. from may be nil.
func (p *changesHandler) compare(r *http.Request, data *comparison, from, to *stored.Version) error {
	for _, v := range []*stored.Version{from, to} {
		switch {
		case isMissing(v):
			data.Missing = slices.Compact(append(data.Missing, v.Module.Version))
		case v != nil && v.Refusal != nil:
			data.Refused = slices.Compact(append(data.Refused, v.Module.Version))
		}
	}

	zips := [2]*browse.Module{new(browse.Module), nil}
	for i, v := range slices.Backward([]*stored.Version{from, to}) {
		if v == nil {
			continue
		}

		z, err := p.stored.Zip(r, v.Module, p.site.Turns(r))
		if err != nil {
			if !isMissing(v) {
				data.Missing = nil // a fetch would not help
			}
			return err
		}
		defer z.Close()
		z.Turn = nil // Costly below takes one turn for all further work
		zips[i] = z.Module
	}

	if from == nil && to.Refusal == nil {
		return nil
	}

	ctx, done, err := p.site.Costly(r)
	if err != nil {
		return err
	}
	defer done()

	data.Report, err = p.report(ctx, zips[0], zips[1])
	if err != nil || layout.WantsJSON(r) {
		return err
	}

	data.arrange()
	return data.addFiles(ctx, zips[0], zips[1], r.URL.Query().Get("page"))
}

func (p *changesHandler) report(ctx context.Context, from, to *browse.Module) (*diff.Report, error) {
	key := [2]string{from.Key(), to.Key()}
	if report, ok := p.reports.Get(key); ok {
		return report, nil
	}

	report, err := diff.Compare(ctx, from, to)
	if err != nil || errors.Is(ctx.Err(), context.Canceled) {
		return nil, cmp.Or(err, ctx.Err())
	}

	var ttl time.Duration
	if len(report.Limits)+len(report.Unchecked) > 0 {
		ttl = incompleteReportTTL
	}
	p.reports.Put(key, report, report.Size(), ttl)
	return report, nil
}

// arrange puts the parts of the report into the order of the page.
func (p *comparison) arrange() {
	size := func(imp diff.Import) int { return len(p.Path) + len(imp.Path) + 2*len(imp.File) }
	listed := layout.Fit(p.ImportsToRead(), size)
	p.New, p.Known = diff.GroupImports(listed)
	p.MoreImports = len(p.Imports) - len(listed)
	p.UncheckedFiles = p.Unchecked[:min(len(p.Unchecked), maxListed)]

	for _, r := range p.Requirements {
		if r.IsModule() && r.Change == diff.Added {
			p.NewModules = append(p.NewModules, r)
		}
	}
	p.Packages = p.PackagesToRead()
}

// HasNotableKnown reports whether an import is notable although the module had it before.
func (p *comparison) HasNotableKnown() bool {
	return slices.ContainsFunc(p.Known, func(g diff.ImportGroup) bool { return g.Notable })
}

// GeneratedURL returns the address of the first generated file.
func (p *comparison) GeneratedURL() string {
	i := len(p.Files) - p.Summary.Generated
	return p.URL("page", i/changesPageFiles+1) + "#f" + strconv.Itoa(i%changesPageFiles)
}

// importList is the data of the template "importGroups".
type importList struct {
	Root, Path, To string
	Groups         []diff.ImportGroup
}

// List returns groups with the data for their links.
func (p *comparison) List(groups []diff.ImportGroup) importList {
	return importList{p.Root, p.Path, p.To, groups}
}

// addFiles adds one page of files, with the lines of as many as fit.
func (p *comparison) addFiles(ctx context.Context, from, to *browse.Module, number string) (err error) {
	p.Page, _ = strconv.Atoi(number)
	p.Page = min(max(p.Page, 1), max(len(p.Files)-1, 0)/changesPageFiles+1)

	list, limits := p.FilesToRead()[(p.Page-1)*changesPageFiles:], amongOthers
	p.Prev = p.Page - 1
	if len(list) > changesPageFiles {
		list = list[:changesPageFiles]
		p.Next = p.Page + 1
	}

	if p.Only != "" {
		i := slices.IndexFunc(p.Files, func(f diff.File) bool { return f.Name == p.Only })
		if i < 0 {
			return layout.NotFound("no file with this name differs between %s and %s", p.From, p.To)
		}
		list, limits = p.Files[i:i+1], alone
	}

	lines, size := 0, int64(0)
	for _, f := range list {
		shown := changedFile{File: f}
		hasRoom := lines < changesPageLines && size < changesPageBytes && ctx.Err() == nil
		if p.Only != "" || hasRoom && f.Change != diff.Uncompared {
			if shown.Text, err = diff.Lines(from, to, f.Name, limits); err != nil {
				return err
			}
			size += min(shown.FromSize, limits.Bytes) + min(shown.ToSize, limits.Bytes)
			for _, h := range shown.Hunks {
				lines += len(h)
			}
		}
		p.Shown = append(p.Shown, shown)
	}
	return nil
}
