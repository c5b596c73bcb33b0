package browse

import (
	"cmp"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"modmirror/mirror/base/printable"
)

const (
	maxHead     = 32 << 10 // how many bytes of a file are searched for the package clause
	maxHeads    = 5000     // maximum number of files read for one package listing
	maxDirHeads = 40       // maximum number of files read per directory
	maxSynopsis = 300      // maximum length of a synopsis, in bytes
)

// Package is a directory with Go files.
type Package struct {
	Dir  string // relative to the module's root
	Path string // import path
	// Name is the package name. It is empty if the listing hit its limit before reading this
	// package.
	Name     string
	Synopsis string // the first sentence of the documentation
}

// ImportPath returns the import path of a directory.
func (m *Module) ImportPath(dir string) string { return path.Join(m.Version.Path, dir) }

// isSource reports whether name is a Go file. Like the go command, it ignores files that start with
// "_" or ".".
func isSource(name string) bool {
	base := path.Base(name)
	return strings.HasSuffix(base, ".go") && base[0] != '_' && base[0] != '.'
}

func isTest(name string) bool { return strings.HasSuffix(name, "_test.go") }

// IsNonTestGo reports whether a file is Go source that can become part of a program that imports
// the module.
func IsNonTestGo(name string) bool { return isSource(name) && !isTest(name) }

// dirOf is like [path.Dir], but returns "" instead of "." for the root.
func dirOf(name string) string { return name[:max(strings.LastIndexByte(name, '/'), 0)] }

// isSourceIn reports whether f is a Go file directly in dir. The file must be in or below dir.
func isSourceIn(dir string, f File) bool { return len(dirOf(f.Name)) == len(dir) && isSource(f.Name) }

// GoFiles returns the Go files in dir, except tests.
func (m *Module) GoFiles(dir string) (files []File) {
	for _, f := range m.Files(dir) {
		if isSourceIn(dir, f) && !isTest(f.Name) {
			files = append(files, f)
		}
	}
	return files
}

// HasPackage reports whether dir contains Go files other than tests.
func (m *Module) HasPackage(dir string) bool {
	return slices.ContainsFunc(m.Files(dir), func(f File) bool {
		return isSourceIn(dir, f) && !isTest(f.Name)
	})
}

// Packages returns the packages in and below dir, sorted by directory. Like the pattern "./...", it
// skips testdata, vendor, and directories that start with "." or "_". The result is cached, and
// the caller must not change it.
func (m *Module) Packages(dir string) ([]Package, error) {
	return cached(m, "packages "+dir, func() (list []Package, size int, err error) {
		byDir := map[string][]File{}
		for _, f := range m.Files(dir) {
			if d := dirOf(f.Name); IsNonTestGo(f.Name) && !IsSkipped(d[len(dir):]) {
				byDir[d] = append(byDir[d], f)
			}
		}

		budget := maxHeads
		for _, d := range slices.Sorted(maps.Keys(byDir)) {
			p := Package{Dir: d, Path: m.ImportPath(d)}
			excluded, err := m.summarize(&p, byDir[d], &budget)
			if err != nil {
				return nil, 0, err
			}
			if !excluded {
				list = append(list, p)
				size += 80 + 2*len(p.Path) + len(p.Name) + len(p.Synopsis) // estimated bytes in the cache
			}
		}
		return list, size, nil
	})
}

// Synopsis returns a one-sentence description of the module. It prefers the root package's
// synopsis, then the first sentence of the README, then the synopsis of the first non-internal
// package.
func (m *Module) Synopsis() (string, error) {
	packages, err := m.Packages("")
	if err != nil {
		return "", err
	}

	first := ""
	for _, p := range packages {
		if p.Dir == "" && p.Synopsis != "" {
			return p.Synopsis, nil
		}
		if !strings.Contains(p.Path+"/", "/internal/") {
			first = cmp.Or(first, p.Synopsis)
		}
	}

	readme, _ := m.ReadFile("README.md", maxHead) // a missing or oversized README is treated as empty
	for paragraph := range strings.SplitSeq(strings.ReplaceAll(string(readme), "\r", ""), "\n\n") {
		sentence := synopsis(paragraph)
		isPlainText := utf8.ValidString(sentence) && !strings.ContainsAny(sentence, "#[<>*=|`\x00")
		if isPlainText && strings.HasSuffix(sentence, ".") {
			return sentence, nil
		}
	}
	return first, nil
}

// IsSkipped reports whether the pattern "./..." skips dir.
func IsSkipped(dir string) bool {
	for elem := range strings.SplitSeq(dir, "/") {
		isHidden := strings.HasPrefix(elem, "_") || strings.HasPrefix(elem, ".")
		if isHidden || elem == "testdata" || elem == "vendor" {
			return true
		}
	}
	return false
}

// summarize sets the name and synopsis of p from its files. It decrements *budget for each file
// that it reads, and stops at zero. It reports whether build constraints exclude all the files on
// every platform.
func (m *Module) summarize(p *Package, files []File, budget *int) (excluded bool, err error) {
	// Start with the files that usually have the package comment.
	priority := map[string]int{"doc.go": 2, path.Base(p.Path) + ".go": 1}
	slices.SortStableFunc(files, func(a, b File) int { return priority[path.Base(b.Name)] - priority[path.Base(a.Name)] })

	excluded = true
	for i, f := range files {
		if *budget == 0 || i == maxDirHeads || p.Synopsis != "" {
			return false, nil
		}
		*budget--

		head, err := m.Head(f, maxHead)
		if err != nil {
			return false, err
		}
		file, header := parseHeader(head)
		if platformsOf(f.Name, header) == 0 {
			continue
		}

		excluded = false
		if file != nil {
			p.Name = cmp.Or(p.Name, file.Name.Name)
			p.Synopsis = synopsis(file.Doc.Text())
		}
	}
	return excluded, nil
}

// parseHeader parses src up to its package clause, and returns the syntax tree and source text of
// that header. If there is no valid clause, it returns a nil tree and all of src.
func parseHeader(src []byte) (*ast.File, []byte) {
	file, err := parser.ParseFile(token.NewFileSet(), "", src, parser.PackageClauseOnly|parser.ParseComments)
	if err != nil {
		return nil, src
	}
	return file, src[:file.Name.End()-file.FileStart]
}

// synopsis returns the first sentence of text, truncated to maxSynopsis.
func synopsis(text string) string {
	sentence := new(doc.Package).Synopsis(text[:min(len(text), 4*maxSynopsis)])
	return strings.Clone(printable.Clip(sentence, maxSynopsis))
}
