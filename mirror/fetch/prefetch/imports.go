package prefetch

import (
	zipfile "archive/zip"
	"bytes"
	"go/build"
	"go/parser"
	"go/token"
	"io"
	"path"
	"strconv"
	"strings"

	"golang.org/x/mod/module"
)

// These limits bound the work for a zip, whose content is not trusted.
const (
	maxScannedZip   = 16 << 20 // larger zips are not read
	maxZipEntries   = 10_000   // nor are zips with more files
	maxScannedFiles = 500      // in one pass over a zip
	maxSourceHead   = 4 << 10  // imports after this many bytes of a file are missed
)

// scope says which commands follow an import. Each scope includes the lower ones.
type scope uint8

const (
	scopeBuild scope = iota // go build for linux/amd64
	scopeTags               // go get, which ignores build constraints
	scopeTests              // go mod tidy, which also loads the tests of imported packages
)

// packageScopes maps import paths to the lowest scope in which they are needed.
type packageScopes map[string]scope

// lower records that a package is needed in scope s, and reports whether that is new.
func (p packageScopes) lower(importPath string, s scope) bool {
	if old, ok := p[importPath]; ok && old <= s {
		return false
	}
	p[importPath] = s
	return true
}

// readImports returns what the given packages in the zip of mv import, without the standard library.
func readImports(z *zipfile.Reader, mv module.Version, packages packageScopes) packageScopes {
	imports := packageScopes{}
	prefix, files := mv.String(), 0
	for _, f := range z.File {
		dir, name := path.Split(strings.TrimPrefix(f.Name, prefix))
		from, ok := packages[mv.Path+strings.TrimSuffix(dir, "/")]
		isTestOfTest := from == scopeTests && strings.HasSuffix(name, "_test.go")
		if !ok || !strings.HasSuffix(name, ".go") || isTestOfTest || files == maxScannedFiles {
			continue
		}

		files++
		head := readHead(f)
		for _, imported := range importsOf(head) {
			imports.lower(imported, max(from, scopeOf(name, head)))
		}
	}
	return imports
}

// readHead returns the start of a file, or as much as is readable.
func readHead(f *zipfile.File) []byte {
	r, err := f.Open()
	if err != nil {
		return nil
	}
	defer r.Close()

	head, _ := io.ReadAll(io.LimitReader(r, maxSourceHead))
	return head
}

func importsOf(source []byte) (paths []string) {
	// The source may be truncated, so use whatever was parsed.
	f, _ := parser.ParseFile(token.NewFileSet(), "", string(source), parser.ImportsOnly|parser.SkipObjectResolution)
	if f.Name.Name == "main" {
		return nil // usually a generator beside the package
	}

	for _, spec := range f.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value)
		host, _, _ := strings.Cut(imported, "/")
		if strings.Contains(host, ".") && module.CheckImportPath(imported) == nil {
			paths = append(paths, strings.Clone(imported))
		}
	}
	return paths
}

// scopeOf returns the lowest scope that includes a file.
func scopeOf(name string, source []byte) scope {
	if strings.HasSuffix(name, "_test.go") {
		return scopeTests
	}

	linux := build.Context{
		GOOS:        "linux",
		GOARCH:      "amd64",
		Compiler:    "gc",
		ReleaseTags: build.Default.ReleaseTags,
		OpenFile:    func(string) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(source)), nil },
	}
	if matches, _ := linux.MatchFile("", name); matches {
		return scopeBuild
	}
	return scopeTags
}

// followImports reads the packages that run waits for, and queues the zips that they import.
func (p *Prefetcher) followImports(run *Run) {
	p.scanMu.Lock()
	defer p.scanMu.Unlock()

	for p.stopCtx.Err() == nil {
		mv, packages := run.nextPackages()
		if packages == nil {
			return
		}

		a, err := p.config.OpenZip(p.stopCtx, mv)
		if err != nil {
			continue
		}
		if z, err := zipfile.NewReader(a.File, a.Ref.Size); err == nil && len(z.File) <= maxZipEntries {
			p.enqueue(run, run.addImports(readImports(z, mv, packages)))
			p.dispatch()
		}
		a.Close()
	}
}
