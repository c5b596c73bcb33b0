package pages

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"

	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/browse/diff"
	"modmirror/mirror/web/layout"
)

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

// comparisonJSON is the response for "format=json".
type comparisonJSON struct {
	Module string `json:"module"`
	From   string `json:"from"` // empty if no earlier version is stored
	To     string `json:"to"`
	*diff.Report
}

type changedFile struct {
	diff.File
	*diff.Text // the file's diff; nil if it was not compared or does not fit on the page
}

// URL returns the URL of this comparison with an additional query parameter.
func (p *comparison) URL(key string, value any) string {
	return layout.DiffURL(p.Path, p.From, p.To) + "&" + key + "=" + url.QueryEscape(fmt.Sprint(value))
}

// arrange sorts, groups and truncates the report's lists for display.
func (p *comparison) arrange() {
	size := func(imp diff.Import) int { return len(p.Path) + len(imp.Path) + 2*len(imp.File) }
	listed := layout.Fit(p.ImportsToRead(), size)
	p.New, p.Known = diff.GroupImports(listed)
	p.MoreImports = len(p.Imports) - len(listed)
	p.UncheckedFiles = p.Unchecked[:min(len(p.Unchecked), maxUncheckedFiles)]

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
	i := len(p.Files) - p.Summary.Generated // generated files are listed last
	return p.URL("page", i/changesPageFiles+1) + "#f" + strconv.Itoa(i%changesPageFiles)
}

// importList is the data for the "importGroups" template.
type importList struct {
	Root, Path, To string
	Groups         []diff.ImportGroup
}

// List wraps groups with the data that the "importGroups" template needs to build links.
func (p *comparison) List(groups []diff.ImportGroup) importList {
	return importList{Root: p.Root, Path: p.Path, To: p.To, Groups: groups}
}

const (
	changesPageFiles = 100
	changesPageLines = 5000    // total number of diff lines shown per page
	changesPageBytes = 8 << 20 // total size of the files compared per page

)

// Per-file diff limits, for a page with many files and for a page that shows just one.
var (
	multiFileLimits  = diff.Limits{Bytes: 1 << 20, Lines: 400}
	singleFileLimits = diff.Limits{Bytes: 8 << 20, Lines: 20_000}
)

// addFiles adds the files on the requested page, and computes their diffs until the page is full.
func (p *comparison) addFiles(ctx context.Context, from, to *browse.Module, pageParam string) (err error) {
	requested, _ := strconv.Atoi(pageParam) // an invalid number selects the first page
	lastPage := max(len(p.Files)-1, 0)/changesPageFiles + 1
	p.Page = min(max(requested, 1), lastPage)

	list := p.FilesToRead()[(p.Page-1)*changesPageFiles:]
	limits := multiFileLimits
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
		list = p.Files[i : i+1]
		limits = singleFileLimits
	}

	var lines int
	var size int64
	for _, f := range list {
		shown := changedFile{File: f}
		fitsOnPage := lines < changesPageLines && size < changesPageBytes && ctx.Err() == nil
		if p.Only != "" || fitsOnPage && f.Change != diff.Uncompared {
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
