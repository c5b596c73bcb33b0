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
	changesPageLines = 5000    // total number of diff lines shown per page
	changesPageBytes = 8 << 20 // total size of the files compared per page
	// The version selector offers up to maxChoices stored versions, and as many from the upstream.
	maxChoices       = 500
	maxRefused       = 50  // how many refused versions findFrom skips before it gives up
	maxListed        = 200 // maximum number of unchecked files listed
	reportCacheBytes = 16 << 20

	// incompleteReportTTL is how long a report that hit a limit is cached. It is short because
	// another attempt may finish in time when the node is less busy.
	incompleteReportTTL = time.Minute
)

// Per-file diff limits, for a page with many files and for a page that shows just one.
var (
	amongOthers = diff.Limits{Bytes: 1 << 20, Lines: 400}
	alone       = diff.Limits{Bytes: 8 << 20, Lines: 20_000}
)

type changesHandler struct {
	site    *layout.Site
	stored  *stored.Modules
	reports *lru.Cache[[2]string, *diff.Report] // keyed by the Module.Key of both versions
}

// NewChanges returns the handler of the page that shows what changed between two versions:
//
//	GET  /diff/MODULE?from=VERSION&to=VERSION
//	POST /diff/MODULE?from=VERSION&to=VERSION   fetches both versions first
//
// The parameter "to" defaults to the latest version, and "from" to the stored version before that.
// "page" selects further files, "file" selects one file, and "format=json" omits the lines.
//
// Admins can also compare refused versions, whether or not they are stored. If a refused version
// has no predecessor, all of its files are shown as added.
func NewChanges(site *layout.Site, modules *stored.Modules) http.Handler {
	p := &changesHandler{site, modules, lru.New[[2]string, *diff.Report](reportCacheBytes)}
	return site.Handler(p.serve)
}

// comparison is the data for the "changes" template.
type comparison struct {
	layout.Frame
	Header         layout.ModuleHeader
	Path, From, To string
	Choices        []string
	Problem        *layout.Error // the error to display if the versions could not be compared
	Missing        []string      // versions that are not stored, which the page offers to fetch
	Refused        []string      // refused versions, whose contents only an admin may see

	*diff.Report
	// New and Known list the sensitive imports, such as os/exec, that were added to files. Known
	// holds those that the old version already used elsewhere in the module.
	New, Known       []diff.ImportGroup
	NewModules       []diff.Requirement
	Packages         []diff.Package // the API changes, with potentially breaking ones first
	MoreImports      int            // number of imports that do not fit on the page
	UncheckedFiles   []string
	Shown            []changedFile
	Only             string // the "file" parameter; if set, only that file is shown
	Page, Prev, Next int    // page numbers; Prev and Next are 0 if there is no such page
}

type changedFile struct {
	diff.File
	*diff.Text // the file's diff; nil if it was not compared or does not fit on the page
}

// URL returns the URL of this comparison with an additional query parameter.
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
			From   string `json:"from"` // empty if no earlier version is stored
			To     string `json:"to"`
			*diff.Report
		}{data.Path, data.From, data.To, data.Report})
	}
	return changesTemplates.Render(w, r, status, "changes", data)
}

// choices returns the versions to offer in the version selector, newest first.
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

// isMissing reports whether v has no stored zip and is not known to be refused. v may be nil.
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

		// Some policy refusals only become known during the fetch. The comparison page handles
		// refused versions itself, so report only other errors here.
		if status, statusErr := p.stored.Status(r, v.Module); statusErr != nil || status.Refusal == nil {
			e := *layout.ErrorOf(err)
			e.Link, e.Label = back, "Back to the comparison"
			return &e
		}
	}

	layout.Redirect(w, r, back)
	return nil
}

// findFrom returns the older side of the comparison. If no version name is given, it picks the
// closest earlier version that clients can download, or returns nil if there is none.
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

// compare fills in data with the report and the file diffs. The older version may be nil.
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
				// The error is not caused by a missing zip, so don't offer to fetch anything.
				data.Missing = nil
			}
			return err
		}
		defer z.Close()
		// The call to Costly below acquires one rendering slot for all remaining work. Clear z.Turn
		// so that operations on the zip do not try to acquire a second one.
		z.Turn = nil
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

// arrange sorts, groups and truncates the report's lists for display.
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

// HasNotableKnown reports whether an import that the module already used elsewhere still deserves
// attention, because it is new to its package.
func (p *comparison) HasNotableKnown() bool {
	return slices.ContainsFunc(p.Known, func(g diff.ImportGroup) bool { return g.Notable })
}

// GeneratedURL returns a link to the diff of the first generated file.
func (p *comparison) GeneratedURL() string {
	i := len(p.Files) - p.Summary.Generated
	return p.URL("page", i/changesPageFiles+1) + "#f" + strconv.Itoa(i%changesPageFiles)
}

// importList is the data for the "importGroups" template.
type importList struct {
	Root, Path, To string
	Groups         []diff.ImportGroup
}

// List wraps groups with the data that the "importGroups" template needs to build links.
func (p *comparison) List(groups []diff.ImportGroup) importList {
	return importList{p.Root, p.Path, p.To, groups}
}

// addFiles adds the files on the requested page, and computes their diffs until the page is full.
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
