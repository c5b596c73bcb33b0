package pages

import (
	"cmp"
	"context"
	"embed"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/web/browse/diff"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

//go:embed assets/changes.*
var changesAssets embed.FS
var changesTemplates = layout.NewTemplates(changesAssets, nil)

const (
	changesPageFiles = 100
	changesPageLines = 5000    // of all files of a page
	changesPageBytes = 8 << 20 // of all files that a page compares
	maxChoices       = 500     // versions in the form
	maxRefused       = 50      // refused versions that the default for from looks past
	maxListed        = 200     // unchecked files
	reportCacheBytes = 16 << 20
	retryLimits      = time.Minute // a report that has met a limit may be complete on a less busy node
)

// Limits of a file among others, and of a file on a page of its own.
var (
	amongOthers = diff.Limits{Bytes: 1 << 20, Lines: 400}
	alone       = diff.Limits{Bytes: 8 << 20, Lines: 20_000}
)

type changesHandler struct {
	site    *layout.Site
	stored  *stored.Modules
	reports *lru.Cache[[2]artifact.Digest, *diff.Report] // by the zips
}

// NewChanges returns the handler of the page that shows what changed between two stored versions:
//
//	GET /diff/MODULE?from=VERSION&to=VERSION
//
// Without to, it is the latest version. Without from, it is the stored version before to. The
// parameter page selects further files, file selects one file, and format=json omits the lines.
func NewChanges(site *layout.Site, modules *stored.Modules) http.Handler {
	p := &changesHandler{site, modules, lru.New[[2]artifact.Digest, *diff.Report](reportCacheBytes)}
	return site.Handler(p.serve)
}

// comparison is the data of the template "changes".
type comparison struct {
	layout.Frame
	Header         layout.ModuleHeader
	Path, From, To string
	Choices        []string
	Problem        *layout.Error // why there is no report
	Missing        string        // the version that is not stored
	Refused        []string      // versions that only an admin sees

	*diff.Report
	New, Known       []diff.Import
	MoreImports      int // that do not fit on the page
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
	data := &comparison{Frame: p.site.Frame(r, "Changes in "+to.Module.String()), Path: target.Path, To: to.Module.Version,
		Only: query.Get("file")}
	data.Header = to.Header(data.Frame, "Changes")
	if from != nil {
		data.From = from.Module.Version
	}
	data.Choices = slices.DeleteFunc(append(held[:min(len(held), maxChoices)], data.From, data.To),
		func(v string) bool { return v == "" })
	stored.Sort(data.Choices)
	data.Choices = slices.Compact(data.Choices)

	status := http.StatusOK
	if err := p.compare(r, data, from, to); err != nil {
		data.Problem = layout.ErrorOf(err)
		if status = data.Problem.Status; layout.WantsJSON(r) || !layout.WantsHTML(r) || data.Problem.Link == "" {
			return err
		}
	}
	if layout.WantsJSON(r) {
		return layout.SendJSON(w, r, struct {
			Module string `json:"module"`
			From   string `json:"from"` // "": no earlier version is stored, and there is no report
			To     string `json:"to"`
			*diff.Report
		}{data.Path, data.From, data.To, data.Report})
	}
	return changesTemplates.Render(w, r, status, "changes", data)
}

// findFrom returns the named version, or else the last one before to that clients can download, or nil.
func (p *changesHandler) findFrom(r *http.Request, to *stored.Version, name string, held []string) (*stored.Version, error) {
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

// compare fills in the report and the lines. Without from, it only checks that to can be shown.
func (p *changesHandler) compare(r *http.Request, data *comparison, from, to *stored.Version) error {
	var zips []*stored.Zip
	for _, v := range []*stored.Version{to, from} {
		// Without from, the page shows no file, so an admin needs no row in the audit.
		if v == nil || from == nil && to.Refusal != nil && data.Visitor.Admin {
			return nil
		}
		z, err := p.stored.Zip(r, v.Module, p.site.Turns(r))
		if err != nil {
			if v.Refusal == nil && v.Zip.IsZero() {
				data.Missing = v.Module.Version
			}
			return err
		}
		defer z.Close()
		z.Turn = nil // one turn covers the rest
		if zips = append(zips, z); v.Refusal != nil {
			data.Refused = append(data.Refused, v.Module.Version)
		}
	}
	ctx, done, err := p.site.Costly(r)
	if err != nil {
		return err
	}
	defer done()
	key := [2]artifact.Digest{from.Zip.Digest, to.Zip.Digest}
	report, ok := p.reports.Get(key)
	if !ok {
		if report, err = diff.Compare(ctx, zips[1].Module, zips[0].Module); err != nil || r.Context().Err() != nil {
			return cmp.Or(err, r.Context().Err())
		}
		var ttl time.Duration
		if len(report.Limits)+len(report.Unchecked) > 0 {
			ttl = retryLimits
		}
		p.reports.Put(key, report, report.Size(), ttl)
	}
	data.setReport(report)
	if layout.WantsJSON(r) {
		return nil
	}
	return data.addFiles(ctx, zips[1], zips[0], r.URL.Query().Get("page"))
}

func (p *comparison) setReport(r *diff.Report) {
	p.Report = r
	for _, imp := range r.Imports {
		if imp.Known {
			p.Known = append(p.Known, imp)
		} else {
			p.New = append(p.New, imp)
		}
	}
	size := func(imp diff.Import) int { return len(p.Path) + len(imp.Path) + 2*len(imp.File) }
	p.New, p.Known = layout.Fit(p.New, size), layout.Fit(p.Known, size)
	p.MoreImports = len(r.Imports) - len(p.New) - len(p.Known)
	p.UncheckedFiles = r.Unchecked[:min(len(r.Unchecked), maxListed)]
}

// addFiles adds one page of files, with the lines of as many as fit.
func (p *comparison) addFiles(ctx context.Context, from, to *stored.Zip, number string) (err error) {
	p.Page, _ = strconv.Atoi(number)
	p.Page = min(max(p.Page, 1), max(len(p.Files)-1, 0)/changesPageFiles+1)
	list, limits := p.Files[(p.Page-1)*changesPageFiles:], amongOthers
	if p.Prev = p.Page - 1; len(list) > changesPageFiles {
		list, p.Next = list[:changesPageFiles], p.Page+1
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
		if p.Only != "" || lines < changesPageLines && size < changesPageBytes && f.Change != diff.Uncompared && ctx.Err() == nil {
			if shown.Text, err = diff.Lines(from.Module, to.Module, f.Name, limits); err != nil {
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
