// Package modlist reads the files that name the module versions of a build: go.sum, go.mod,
// go.work, and lists.
//
// A file's format is detected from its content, not its name. Any file may contain go.sum lines, so
// the output of "cat go.mod go.sum" is a valid input.
//
//	example.com/a v1.0.0 h1:…         go.sum: the zip
//	example.com/a v1.0.0/go.mod h1:…  go.sum: the go.mod
//	example.com/a v1.0.0              a list from "go list -m all", also with "=> replacement"
//	example.com/a v1.0.0 [v1.1.0]     "go list -m -u all"; the upgrade is ignored
//	app example.com/a@v1.0.0          "go mod graph"
//	# example.com/a v1.0.0            vendor/modules.txt
//	go@1.26.1                         a list: a toolchain; also go@1.26 and go@latest
//	example.com/tool@latest           a list: a module with its dependencies
//	example.com/m/cmd/x@<v1.2.0       a list: the module of a package, with its dependencies
//	example.com/m/cmd/...@v1          a list: the same for a pattern
//
// Files may be UTF-8 or UTF-16, with a byte-order mark and any line endings. If a file contains a
// merge conflict, both sides are read.
package modlist

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// List collects the module versions found in one or more input files. The zero List is empty.
type List struct {
	Versions   map[module.Version]*Entry
	Builds     []*Build
	Roots      []module.Version // modules listed as path@query, such as example.com/tool@latest
	Toolchains []string         // releases such as go1.26.1, series such as go1.26, or [LatestGo]
	// Origins has the strongest reason for each element of Toolchains.
	Origins map[string]Origin

	// MaxVersions ends the reading of an input that has more versions. Zero means no limit.
	MaxVersions int
	// Skip is called with the error for each unreadable file or line, after which reading
	// continues. If Skip is nil, reading stops at the first error.
	Skip func(error)
	// Skipped describes those errors, and the valid input for which there is nothing to fetch.
	Skipped []string

	noted   map[string]bool     // the elements of Skipped
	loaded  map[string][]*Build // the files that were read, by absolute path
	members map[string]*Build   // the workspace of each go.mod that one uses, by absolute path
}

// Origin is the reason why the input needs a toolchain.
type Origin int

// The origins, from the weakest to the strongest.
const (
	GoLine        Origin = iota // a minimum, which any newer Go satisfies
	ToolchainLine               // a toolchain line
	GoQuery                     // a line such as go@1.26
)

// LatestGo stands for the newest stable release in [List.Toolchains].
const LatestGo = "latest"

// note adds a text to l.Skipped, unless it is there already.
func (l *List) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !l.noted[text] {
		put(&l.noted, text, true)
		l.Skipped = append(l.Skipped, text)
	}
}

// put sets a key of a map that may be nil.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// Package is the suffix of the pattern for a package and all packages below it.
const Package = "/..."

// Entry combines the information about one version from all input files.
type Entry struct {
	Zip  bool  // a build needs the zip, not only the go.mod
	Pins []Pin // the distinct hashes from the version's go.sum lines
}

// Pin is the hash in a go.sum line.
type Pin struct {
	Kind  artifact.Kind // Mod or Zip
	Sum   string
	Where string // where the hash first appears, as "file:line"
}

// Sorted returns the keys of Versions in order.
func (l *List) Sorted() []module.Version {
	all := slices.Collect(maps.Keys(l.Versions))
	module.Sort(all)
	return all
}

// Compare checks modSum and zipSum against the go.sum hashes in e, and describes each mismatch. The
// holder argument, such as "the mirror", says in those messages where the sums came from. The
// second result is false if the go.mod or the zip has go.sum hashes and matches none of them. e may
// be nil.
func (e *Entry) Compare(holder, modSum, zipSum string) (differences []string, usable bool) {
	if e == nil {
		return nil, true
	}

	usable = true
	for _, p := range e.Pins {
		file, sum := "go.mod", modSum
		if p.Kind == artifact.Zip {
			file, sum = "zip", zipSum
		}
		if p.Sum != sum {
			differences = append(differences,
				fmt.Sprintf("the %s in %s has %s, and %s has %s", file, holder, sum, p.Where, p.Sum))
			usable = usable && e.Has(p.Kind, sum)
		}
	}
	return differences, usable
}

// Has reports whether sum is among e's go.sum hashes for the artifact of kind k. e may be nil.
func (e *Entry) Has(k artifact.Kind, sum string) bool {
	return e != nil && slices.ContainsFunc(e.Pins, func(p Pin) bool { return p.Kind == k && p.Sum == sum })
}

func (l *List) add(mv module.Version) (*Entry, error) {
	if err := Check(mv); err != nil {
		return nil, err
	}

	if l.Versions[mv] == nil {
		put(&l.Versions, mv, &Entry{})
	}
	return l.Versions[mv], nil
}

// CheckPattern returns an error unless a module can provide the packages that pattern names. It is
// an import path, in which "..." may follow the first element.
func CheckPattern(pattern string) error {
	host, _, _ := strings.Cut(pattern, "/")
	if strings.Contains(host, "...") {
		return fmt.Errorf("%.80q has \"...\" in its first element; begin with the path of a module", pattern)
	}
	return cmp.Or(module.CheckPath(host), module.CheckImportPath(strings.ReplaceAll(pattern, "...", "x")))
}

// Check returns an error unless mv is a valid module path with a canonical version.
func Check(mv module.Version) error {
	if err := module.Check(mv.Path, mv.Version); err != nil {
		return err
	}
	if c := module.CanonicalVersion(mv.Version); c != mv.Version {
		return fmt.Errorf("%s: write the version as %s", mv, c)
	}
	return nil
}
