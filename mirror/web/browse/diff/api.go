package diff

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
	"modmirror/mirror/web/browse"
)

// A package's API is its exported declarations, and all hidden declarations that they depend on. A
// declaration is hidden if it is unexported, or if its package is internal. For example, the
// methods of impl.Client belong to the API of a package that declares "type Client = impl.Client".
//
// The comparison reads only syntax. Package go/types would need all required modules, and has no
// limit on time or memory: forty constants that each double a string would exhaust the node's
// memory. Where the syntax leaves a doubt, the report lists a change, or says that it is
// incomplete.

const (
	maxSymbols        = 3000 // maximum number of symbols listed in a report
	maxPackageSymbols = 500
	maxPackages       = 1000
	maxProblems       = 10
	maxInternalSize   = 32 << 20 // bytes of memory for the declarations of all internal packages
)

// Package describes how a package's exported API differs between the two versions.
type Package struct {
	Path   string `json:"path"`
	Change Change `json:"change"`
	Names  Counts `json:"names,omitzero"`
	// Symbols lists the removed, changed and added identifiers, in that order. It is empty if the
	// whole package was added or removed.
	Symbols []Symbol `json:"symbols,omitempty"`
	More    int      `json:"more,omitempty"` // number of symbols omitted from Symbols
}

// Symbol describes a change to an identifier, with its old and new declarations.
type Symbol struct {
	Name   string `json:"name"`
	Change Change `json:"change"`
	From   string `json:"from,omitempty"`
	To     string `json:"to,omitempty"`
	// Via is set for a hidden identifier. It is an exported name that depends on it.
	Via  string `json:"via,omitempty"`
	Note string `json:"note,omitempty"` // what the declarations do not show
}

// apiComparison holds the working state of [Report.compareAPI].
type apiComparison struct {
	*Report
	from, to     *browse.Module
	changedFiles map[string]bool
	dirs         map[string]string // the directories of the old version's packages, by import path
	hasUpgrades  bool              // the new version may need other versions of its dependencies
	// importers returns the directories that import each path in the old version.
	importers func() map[string][]string

	internal     map[string]*pkgComparison // by import path
	internalSize int
	symbolsLeft  int // how many more symbols the report may list
	problems     map[string]bool
	foreign      map[string]bool // the [tracer.foreign] of all public packages
}

// pkgComparison holds the changes of one package. It keeps only the old version: a client can
// notice a hidden change only through declarations that it already used.
type pkgComparison struct {
	*pkgDecls
	changes   map[node][]change
	stillHere bool // the new version has the package
}

// compareAPI compares the packages whose files differ, and those that may expose a change of an
// internal package or a required module. It needs r.Files and r.Requirements.
func (r *Report) compareAPI(ctx context.Context, from, to *browse.Module) {
	mayUpgrade := func(q Requirement) bool { return q.IsModule() && q.Change != Removed }
	c := &apiComparison{
		Report:       r,
		from:         from,
		to:           to,
		changedFiles: map[string]bool{},
		dirs:         map[string]string{},
		hasUpgrades:  r.RequirementsIncomplete || slices.ContainsFunc(r.Requirements, mayUpgrade),
		internal:     map[string]*pkgComparison{},
		symbolsLeft:  maxSymbols,
		problems:     map[string]bool{},
		foreign:      map[string]bool{},
	}
	c.importers = sync.OnceValue(func() map[string][]string { return c.findImporters(ctx) })

	for _, f := range from.Files("") {
		if browse.IsNonTestGo(f.Name) {
			c.dirs[from.ImportPath(dirOf(f.Name))] = dirOf(f.Name)
		}
	}

	changedDirs := map[string]bool{}
	for _, f := range r.Files {
		switch {
		case !browse.IsNonTestGo(f.Name):
		case f.Change == Uncompared:
			r.APIIncomplete = true // r.Limits has the reason
		default:
			c.changedFiles[f.Name] = true
			changedDirs[dirOf(f.Name)] = true
		}
	}

	c.comparePublic(ctx, c.affectedPublicDirs(ctx, changedDirs))
	slices.SortFunc(r.API, func(a, b Package) int { return cmp.Compare(a.Path, b.Path) })
	c.reportForeign()
}

// reportForeign names the packages of other modules on which the API depends. It advises a comparison
// only for those whose requirement has changed.
func (c *apiComparison) reportForeign() {
	var changed, others []string
	for _, path := range slices.Sorted(maps.Keys(c.foreign)) {
		provides := func(q Requirement) bool { return q.Change != Removed && strings.HasPrefix(path+"/", q.Path+"/") }
		if slices.ContainsFunc(c.Requirements, provides) {
			changed = append(changed, path)
		} else {
			others = append(others, path)
		}
	}

	if len(changed) > 0 {
		c.addProblem("The requirements have changed, and the API depends on packages of other modules. "+
			"Compare those too: %s.", strings.Join(changed, ", "))
	}
	if len(others) > 0 {
		c.addProblem("The API depends on packages that may expose the types of a changed requirement: %s.",
			strings.Join(others, ", "))
	}
}

// mayBeUpgraded reports whether a package of another module may have changed. Its own module need
// not have another version, because it can expose the types of any other requirement.
func (c *apiComparison) mayBeUpgraded(importPath string) bool {
	_, isOwn := c.dirs[importPath]
	return c.hasUpgrades && !isOwn && !isStandard(importPath)
}

func isStandard(importPath string) bool {
	host, _, _ := strings.Cut(importPath, "/")
	return !strings.Contains(host, ".")
}

// addProblem notes why the comparison is incomplete.
func (c *apiComparison) addProblem(format string, args ...any) {
	c.APIIncomplete = true
	text := printable.Clip(fmt.Sprintf(format, args...), 600)
	if !c.problems[text] && len(c.problems) < maxProblems {
		c.problems[text] = true
		c.Limits = append(c.Limits, text)
	}
}

// affectedPublicDirs returns the public packages whose API may have changed, the changed ones
// first. It fills c.internal with the internal packages through which a change may reach them.
func (c *apiComparison) affectedPublicDirs(ctx context.Context, changedDirs map[string]bool) (public []string) {
	var sources []string // the import paths whose importers are affected
	for _, dir := range slices.Sorted(maps.Keys(changedDirs)) {
		path := c.to.ImportPath(dir)
		switch {
		case isPublic(dir):
			public = append(public, dir)
		case browse.IsSkipped(dir) && c.importers()[path] == nil: // usually testdata
		case len(c.trace(c.compareInternal(ctx, dir), nil).found) > 0:
			sources = append(sources, path)
		}
	}

	if c.hasUpgrades {
		for _, path := range slices.Sorted(maps.Keys(c.importers())) {
			if c.mayBeUpgraded(path) {
				sources = append(sources, path)
			}
		}
	}

	seen := map[string]bool{}
	for ; len(sources) > 0; sources = sources[1:] {
		for _, dir := range c.importers()[sources[0]] {
			switch {
			case seen[dir]:
			case !isPublic(dir):
				sources = append(sources, c.compareInternal(ctx, dir).path)
			case !changedDirs[dir]:
				public = append(public, dir)
			}
			seen[dir] = true
		}
	}
	return public
}

// compareInternal compares an internal package once, and keeps the result in c.internal.
func (c *apiComparison) compareInternal(ctx context.Context, dir string) *pkgComparison {
	path := c.to.ImportPath(dir)
	if p := c.internal[path]; p != nil {
		return p
	}

	p := c.comparePackage(ctx, dir)
	if c.internalSize+p.size > maxInternalSize {
		c.addProblem("The internal packages are too large to compare them all.")
		p = &pkgComparison{pkgDecls: newPkgDecls(path, nil)}
	}
	c.internalSize += p.size
	c.internal[path] = p
	return p
}

// comparePublic adds the changes of public packages to the report.
func (c *apiComparison) comparePublic(ctx context.Context, dirs []string) {
	for i, dir := range dirs {
		if ctx.Err() != nil || len(c.API) == maxPackages {
			c.APIIncomplete = true
			c.Limits = append(c.Limits, fmt.Sprintf("The API of %s is not compared, from %s on.",
				units.Count(len(dirs)-i, "package"), c.to.ImportPath(dir)))
			return
		}

		c.addPackage(c.comparePackage(ctx, dir))
	}
}

// comparePackage reads both versions of a package, and compares all of its declarations.
func (c *apiComparison) comparePackage(ctx context.Context, dir string) *pkgComparison {
	defer c.to.LockIfLarge(dir, c.from)()

	path := c.to.ImportPath(dir)
	unchanged := map[string]fileDecls{} // both versions share these
	read := func(m *browse.Module) *pkgDecls {
		var files []fileDecls
		sizeLeft := maxPackageSize
		for _, f := range m.GoFiles(dir) {
			decls, ok := unchanged[f.Name]
			if !ok && ctx.Err() == nil {
				decls = readDecls(m, f, path, sizeLeft)
			}
			if !c.changedFiles[f.Name] {
				unchanged[f.Name] = decls
			}
			files = append(files, decls)
			sizeLeft -= decls.size
		}

		p := newPkgDecls(path, files)
		if p.problem != "" {
			c.addProblem("The API of %s in %s may be incomplete. %s", path, m.Version.Version, p.problem)
		}
		return p
	}

	from, to := read(c.from), read(c.to)
	p := &pkgComparison{pkgDecls: from, changes: compareDecls(ctx, from, to), stillHere: to.exists()}
	p.size += to.size // the changes point into the new version

	// Files that were not read must not look like removed ones.
	if ctx.Err() != nil {
		c.addProblem("Timed out while comparing the API.")
		return &pkgComparison{pkgDecls: newPkgDecls(path, nil)}
	}
	return p
}

// addPackage adds a public package to the report if its API has changed.
func (c *apiComparison) addPackage(p *pkgComparison) {
	if p.exists() != p.stillHere {
		c.API = append(c.API, Package{Path: p.path, Change: changeOf(p.exists(), p.stillHere)})
	}
	if !p.exists() || !p.stillHere {
		return
	}

	t := c.trace(p, c.internal)
	for _, path := range t.foreign {
		c.foreign[path] = true
	}
	if len(t.found) == 0 {
		return
	}

	entry := Package{Path: p.path, Change: Changed}
	slices.SortStableFunc(t.found, func(a, b finding) int {
		return cmp.Or(cmp.Compare(b.Change, a.Change), cmp.Compare(a.Name, b.Name))
	})
	for _, f := range t.found {
		entry.Names.add(f.Change)
		c.Summary.Names.add(f.Change)
		if len(entry.Symbols) == maxPackageSymbols || c.symbolsLeft == 0 {
			entry.More++
			continue
		}

		f.From, f.To = f.from.String(), f.to.String()
		if f.From == f.To && f.Note == "" {
			f.Note = "It differs in an import, or in text that is not shown."
		}
		entry.Symbols = append(entry.Symbols, f.Symbol)
		c.symbolsLeft--
	}
	c.API = append(c.API, entry)
}

// findImporters implements c.importers.
func (c *apiComparison) findImporters(ctx context.Context) map[string][]string {
	importers := map[string][]string{}
	for _, dir := range slices.Sorted(maps.Values(c.dirs)) {
		if ctx.Err() != nil {
			c.addProblem("Timed out while tracing changes into other packages.")
			break
		}

		imports, complete, _ := c.from.Imports(dir) // after an error, complete is false
		if !complete && !browse.IsSkipped(dir) {
			c.addProblem("The imports of %s cannot all be read.", c.from.ImportPath(dir))
		}
		for _, path := range imports {
			if _, isOwn := c.dirs[path]; isOwn || c.mayBeUpgraded(path) {
				importers[path] = append(importers[path], dir)
			}
		}
	}
	return importers
}

// isPublic reports whether other modules are meant to import the package in dir.
func isPublic(dir string) bool {
	return !browse.IsSkipped(dir) && !slices.Contains(strings.Split(dir, "/"), "internal")
}

// changeOf classifies a difference, given whether the item exists before and after.
func changeOf(before, after bool) Change {
	switch {
	case !before:
		return Added
	case !after:
		return Removed
	}
	return Changed
}
