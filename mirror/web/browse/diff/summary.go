package diff

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"modmirror/mirror/web/browse"
)

// Summary holds the totals of a Report.
type Summary struct {
	Files        Counts `json:"files"`
	Generated    int    `json:"generatedFiles"`
	Tests        int    `json:"testFiles"` // number of test files, excluding generated ones
	Packages     Counts `json:"packages"`
	Names        Counts `json:"names"` // counts the changes to exported identifiers
	Requirements Counts `json:"requirements"`
}

// Counts holds the numbers of removed, changed and added items.
type Counts struct {
	Removed int `json:"removed"`
	Changed int `json:"changed"`
	Added   int `json:"added"`
}

func (c *Counts) add(change Change) {
	switch change {
	case Removed:
		c.Removed++
	case Changed:
		c.Changed++
	case Added:
		c.Added++
	}
}

// String returns a text such as "1 removed, 3 added", or "" if there is no change.
func (c Counts) String() string {
	var parts []string
	add := func(n int, change Change) {
		if n > 0 {
			parts = append(parts, fmt.Sprint(n, " ", change))
		}
	}

	add(c.Removed, Removed)
	add(c.Changed, Changed)
	add(c.Added, Added)
	return strings.Join(parts, ", ")
}

func (r *Report) summarize() {
	for _, f := range r.Files {
		r.Summary.Files.add(f.Change)
		if f.Generated {
			r.Summary.Generated++
		} else if f.isTest() {
			r.Summary.Tests++
		}
	}

	for _, p := range r.API {
		r.Summary.Packages.add(p.Change)
	}
	for _, q := range r.Requirements {
		r.Summary.Requirements.add(q.Change)
	}
}

// isTest reports whether f is a test. Files in testdata do not count as tests, because production
// code can import a package from there.
func (f File) isTest() bool { return strings.HasSuffix(f.Name, "_test.go") }

// FilesToRead returns the files in review order: Go source, other files, tests, generated files.
func (r *Report) FilesToRead() []File {
	var source, other, tests, generated []File
	for _, f := range r.Files {
		switch {
		case f.Generated:
			generated = append(generated, f)
		case f.isTest():
			tests = append(tests, f)
		case browse.IsNonTestGo(f.Name):
			source = append(source, f)
		default:
			other = append(other, f)
		}
	}
	return slices.Concat(source, other, tests, generated)
}

// MayBreak reports whether the change to p may break its importers: either the package was removed,
// or exported identifiers were removed or changed.
func (p Package) MayBreak() bool { return p.Change == Removed || p.Names.Removed+p.Names.Changed > 0 }

// PackagesToRead returns r.API in review order, with potentially breaking changes first.
func (r *Report) PackagesToRead() []Package {
	return slices.SortedStableFunc(slices.Values(r.API), func(a, b Package) int {
		return trueFirst(a.MayBreak(), b.MayBreak())
	})
}

// isNotable reports whether an import deserves attention because it is new to its package. The
// exception is "unsafe" in generated code if the module already used it, because the protobuf
// compiler adds that import to every file. There are no other exceptions for generated code, since
// an author can mark any file as generated.
func (imp Import) isNotable() bool {
	isRoutine := imp.KnownInModule && imp.Generated && imp.Path == "unsafe"
	return !imp.Known && !isRoutine
}

// ImportsToRead returns the imports in review order. Imports that are new to the module come first,
// followed by those that are new to their package.
func (r *Report) ImportsToRead() []Import {
	return slices.SortedStableFunc(slices.Values(r.Imports), func(a, b Import) int {
		return cmp.Or(
			trueFirst(!a.KnownInModule, !b.KnownInModule),
			trueFirst(a.isNotable(), b.isNotable()),
			trueFirst(a.Path == "os/exec", b.Path == "os/exec"),
			trueFirst(!a.Generated, !b.Generated),
		)
	})
}

// ImportGroup collects all new imports of the same package.
type ImportGroup struct {
	Path      string
	Imports   []Import
	Generated int  // number of imports that are in generated files
	Packages  int  // number of packages that did not have the import before
	Notable   bool // whether any of the imports deserves a reviewer's attention; see isNotable
}

// GroupImports groups imports by path, preserving their order. The first result holds the imports
// that are new to the module, and the second those that it already had elsewhere.
func GroupImports(imports []Import) (fresh, known []ImportGroup) {
	// Remember each pair of import path and directory, so that a package is counted only once.
	counted := map[[2]string]bool{}
	for _, imp := range imports {
		groups := &fresh
		if imp.KnownInModule {
			groups = &known
		}
		i := slices.IndexFunc(*groups, func(g ImportGroup) bool { return g.Path == imp.Path })
		if i < 0 {
			i = len(*groups)
			*groups = append(*groups, ImportGroup{Path: imp.Path})
		}

		g := &(*groups)[i]
		g.Imports = append(g.Imports, imp)
		g.Notable = g.Notable || imp.isNotable()
		if imp.Generated {
			g.Generated++
		}

		key := [2]string{imp.Path, dirOf(imp.File)}
		if !imp.Known && !counted[key] {
			counted[key] = true
			g.Packages++
		}
	}
	return fresh, known
}

// trueFirst is a comparison function that sorts true before false.
func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
