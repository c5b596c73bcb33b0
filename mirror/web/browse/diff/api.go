package diff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"

	"modmirror/mirror/base/units"
	"modmirror/mirror/web/browse"
)

const (
	maxSymbols        = 3000 // maximum number of symbols listed in a report
	maxPackageSymbols = 500
	maxPackages       = 1000
	maxProblems       = 10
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

// Symbol describes a change to an exported identifier, with its old and new declarations.
type Symbol struct {
	Name   string `json:"name"`
	Change Change `json:"change"`
	From   string `json:"from,omitempty"`
	To     string `json:"to,omitempty"`
}

// apiComparison holds the working state of [Report.compareAPI].
type apiComparison struct {
	*Report
	from, to    *browse.Exports
	symbolsLeft int // how many more symbols the report may list
}

// compareAPI compares the APIs of the packages whose files differ. A constant can be defined in
// terms of one in another package. So if a package's constants have changed, its importers are
// compared too, even if their own files are unchanged.
func (r *Report) compareAPI(ctx context.Context, from, to *browse.Module) error {
	c := apiComparison{Report: r, from: from.Exports(ctx), to: to.Exports(ctx), symbolsLeft: maxSymbols}
	importers := sync.OnceValue(func() map[string][]string { return importersIn(ctx, c.to) })

	queued := map[string]bool{}
	for _, f := range r.Files {
		if f.Change != Uncompared && browse.IsNonTestGo(f.Name) {
			queued[dirOf(f.Name)] = true
		}
	}
	queue := slices.SortedFunc(maps.Keys(queued), func(a, b string) int {
		return cmp.Or(trueFirst(isPublic(a), isPublic(b)), cmp.Compare(a, b))
	})

	for len(queue) > 0 {
		changedDirs, complete := c.comparePackages(ctx, queue)
		if !complete {
			break
		}

		queue = nil
		for _, changedDir := range changedDirs {
			for _, dir := range importers()[changedDir] {
				if !queued[dir] {
					queued[dir] = true
					queue = append(queue, dir)
				}
			}
		}
		if len(changedDirs) > 0 && ctx.Err() != nil {
			r.APIIncomplete = true
			r.Limits = append(r.Limits, "Timed out while tracing changed constants into other packages.")
			break
		}
	}

	slices.SortFunc(r.API, func(a, b Package) int { return cmp.Compare(a.Path, b.Path) })
	return nil
}

// comparePackages compares the packages in dirs, and adds the changes of public packages to the
// report. It returns the directories with changed constants, and false if it stopped at a limit.
func (c *apiComparison) comparePackages(ctx context.Context, dirs []string) (changedDirs []string, complete bool) {
	for i, dir := range dirs {
		if ctx.Err() != nil || len(c.API) == maxPackages {
			c.APIIncomplete = true
			c.Limits = append(c.Limits, fmt.Sprintf("The API of %s is not compared, from %s on.",
				units.Count(len(dirs)-i, "package"), c.to.ImportPath(dir)))
			return nil, false
		}

		oldDecls, hadPackage := c.declarations(c.from, dir)
		newDecls, hasPackage := c.declarations(c.to, dir)
		var symbols []Symbol
		if hadPackage && hasPackage {
			symbols = compareSymbols(oldDecls, newDecls)
		}

		isChangedConstant := func(s Symbol) bool { return s.Change == Changed && newDecls[s.Name].Kind == "const" }
		if slices.ContainsFunc(symbols, isChangedConstant) {
			changedDirs = append(changedDirs, dir)
		}
		if isPublic(dir) && (hadPackage != hasPackage || len(symbols) > 0) {
			c.addPackage(Package{Path: c.to.ImportPath(dir), Change: changeOf(hadPackage, hasPackage)}, symbols)
		}
	}
	return changedDirs, true
}

func (c *apiComparison) addPackage(p Package, symbols []Symbol) {
	for _, s := range symbols {
		p.Names.add(s.Change)
		c.Summary.Names.add(s.Change)
	}

	p.Symbols = slices.Clone(symbols[:min(len(symbols), c.symbolsLeft, maxPackageSymbols)])
	p.More = len(symbols) - len(p.Symbols)
	c.symbolsLeft -= len(p.Symbols)
	c.API = append(c.API, p)
}

// compareSymbols returns the removed, changed and added symbols, in that order. It compares symbols
// by their Shape, which ignores details such as parameter names, or by the text of their
// declarations if a Shape is missing.
func compareSymbols(oldDecls, newDecls map[string]browse.Symbol) (list []Symbol) {
	for name, a := range oldDecls {
		if _, ok := newDecls[name]; !ok {
			list = append(list, Symbol{Name: name, Change: Removed, From: a.Decl})
		}
	}

	for name, b := range newDecls {
		a, existed := oldDecls[name]
		same := a.Shape == b.Shape
		if a.Shape == "" || b.Shape == "" {
			same = a.Decl == b.Decl
		}
		if !same {
			list = append(list, Symbol{Name: name, Change: changeOf(existed, true), From: a.Decl, To: b.Decl})
		}
	}

	slices.SortFunc(list, func(a, b Symbol) int {
		return cmp.Or(cmp.Compare(b.Change, a.Change), cmp.Compare(a.Name, b.Name))
	})
	return list
}

// importersIn returns, for each directory of a module, the directories that import it.
func importersIn(ctx context.Context, m *browse.Exports) map[string][]string {
	importers := map[string][]string{}
	seen := map[string]bool{}
	for _, f := range m.Files("") {
		dir := dirOf(f.Name)
		if seen[dir] || !browse.IsNonTestGo(f.Name) || ctx.Err() != nil {
			continue
		}
		seen[dir] = true

		imports, _, _ := m.Imports(dir) // compareFiles reports a damaged zip
		for _, path := range imports {
			if imported, ok := m.DirOf(path); ok && len(m.Files(imported)) > 0 {
				importers[imported] = append(importers[imported], dir)
			}
		}
	}
	return importers
}

// isPublic reports whether other modules are meant to import the package in dir.
func isPublic(dir string) bool {
	return !browse.IsSkipped(dir) && !slices.Contains(strings.Split(dir, "/"), "internal")
}

// declarations returns the exported declarations in dir, keyed by name. It also reports whether dir
// contains an importable package. If a part of the public API may be missing, it adds a note to
// r.Limits.
func (r *Report) declarations(m *browse.Exports, dir string) (map[string]browse.Symbol, bool) {
	api, err := m.API(dir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && api.Name == "main" {
		return nil, false
	}
	if err != nil {
		api = &browse.API{Problems: []string{"It cannot be read."}}
	}

	// An internal package can define the values of public constants.
	mayHideChanges := isPublic(dir) || api.Unparsed && !browse.IsSkipped(dir)
	if mayHideChanges && len(api.Problems) > 0 && len(r.Limits) < maxProblems {
		r.APIIncomplete = true
		r.Limits = append(r.Limits, fmt.Sprintf("The API of %s in %s may be incomplete. %s",
			m.ImportPath(dir), m.Version.Version, api.Problems[0]))
	}

	all := make(map[string]browse.Symbol, len(api.Symbols))
	for _, s := range api.Symbols {
		all[s.Name] = s
	}
	return all, true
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
