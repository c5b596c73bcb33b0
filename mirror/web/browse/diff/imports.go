package diff

import (
	"bytes"
	"cmp"
	"context"
	"go/scanner"
	"go/token"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"modmirror/mirror/web/browse"
)

// This file warns reviewers when a new version starts to use a sensitive package: os/exec, unsafe,
// net and its subpackages, or cgo. An import is "new" if the same file did not have it in the old
// version. It is also "known", which is less alarming, if the old version already had it elsewhere
// in the package or module.
//
// An attacker could prepare for this by first adding the import where it looks harmless, such as in
// a generator tagged "ignore" or in a command (package main). Imports in such files therefore never
// make an import known for library code.

const (
	maxImports     = 5000 // maximum number of imports listed in a report
	maxFileImports = 100  // maximum number of sensitive imports read from one file
)

// Import is a sensitive import that a file did not have before.
type Import struct {
	Path string `json:"import"` // the import path; "C" means that the file uses cgo
	File string `json:"file"`
	Line int    `json:"line"`
	// Known is true if the package already imported this path in the old version.
	Known bool `json:"knownInPackage"`
	// KnownInModule is true if some package of the module imported this path in the old version.
	KnownInModule bool `json:"knownInModule"`
	Generated     bool `json:"generated,omitempty"` // whether the importing file is marked as generated

	inCommand bool
}

func isSensitive(path string) bool {
	return slices.Contains([]string{"os/exec", "unsafe", "C", "net"}, path) || strings.HasPrefix(path, "net/")
}

// compareImports finds new sensitive imports. It compares file by file, regardless of build
// constraints. If it compared whole packages, an old file that is never built could mask a new
// import.
func (r *Report) compareImports(ctx context.Context, from, to *browse.Module) error {
	oldFiles := map[string][]browse.File{}
	for _, f := range from.Files("") {
		if isBuilt(f.Name) {
			oldFiles[dirOf(f.Name)] = append(oldFiles[dirOf(f.Name)], f)
		}
	}

	known := map[string]map[use]bool{} // the old version's imports, keyed by directory
	for _, f := range r.Files {
		if f.Change == Removed || !isBuilt(f.Name) {
			continue
		}

		now := header{}
		if len(r.Imports) < maxImports {
			now = readHeader(ctx, to, f.Name)
		}
		if !now.complete {
			r.Unchecked = append(r.Unchecked, f.Name)
		}
		if len(now.imports) == 0 {
			continue
		}

		// If the old header cannot be read completely, we report too many imports as new. That errs
		// on the safe side.
		old := readHeader(ctx, from, f.Name)
		dir := dirOf(f.Name)
		for _, imp := range now.imports {
			if old.has(imp.Path) && !now.reachesFurther(old) {
				continue
			}

			if known[dir] == nil {
				known[dir] = importsOf(ctx, from, oldFiles[dir])
			}
			imp.Known = known[dir][use{imp.Path, now.command}]
			imp.inCommand = now.command
			r.Imports = append(r.Imports, imp)
		}
	}

	// The remaining steps can only downgrade warnings. They run last, so that running out of time
	// in them cannot hide a warning.
	r.markKnownInModule(ctx, from)
	r.markGenerated(ctx, from, to)
	if ctx.Err() != nil && len(r.Imports) > 0 {
		r.Limits = append(r.Limits, "The time did not suffice to sort the new imports. The module may have had some before.")
	}
	return nil
}

// markKnownInModule sets [Import.KnownInModule]. For library code, it considers only old files that
// can end up in a dependent's program. Otherwise an existing os/exec import in a tool or in
// testdata would mask its first use in a library.
func (r *Report) markKnownInModule(ctx context.Context, from *browse.Module) {
	missing := map[string]bool{} // import paths not yet found in the old library code
	for _, imp := range r.Imports {
		if !imp.Known {
			missing[imp.Path] = true
		}
	}

	inCommand := map[string]bool{}
	for _, f := range from.Files("") {
		if len(missing) == 0 || !isBuilt(f.Name) || isSkipped(dirOf(f.Name)) {
			continue
		}

		h := readHeader(ctx, from, f.Name)
		for _, imp := range h.imports {
			switch {
			case h.ignored || !missing[imp.Path]:
			case h.command:
				inCommand[imp.Path] = true
			default:
				delete(missing, imp.Path)
			}
		}
	}

	for i, imp := range r.Imports {
		r.Imports[i].KnownInModule = imp.Known || !missing[imp.Path] || imp.inCommand && inCommand[imp.Path]
	}
}

func (r *Report) markGenerated(ctx context.Context, from, to *browse.Module) {
	generated := map[string]bool{}
	for i, f := range r.Files {
		if !strings.HasSuffix(f.Name, ".go") {
			continue
		}

		isMarked := f.Change == Removed || readHeader(ctx, to, f.Name).generated
		if isMarked && (f.Change == Added || readHeader(ctx, from, f.Name).generated) {
			r.Files[i].Generated = true
			generated[f.Name] = true
		}
	}

	for i, imp := range r.Imports {
		r.Imports[i].Generated = generated[imp.File]
	}
}

// use is an import path together with whether package main imports it. The distinction is needed
// because build tags let a command share a directory with a library.
type use struct {
	path      string
	inCommand bool
}

// importsOf returns the set of sensitive imports in files. An import in library code also counts as
// known for a command in the same directory, but not the other way around.
func importsOf(ctx context.Context, m *browse.Module, files []browse.File) map[use]bool {
	all := map[use]bool{}
	for _, f := range files {
		h := readHeader(ctx, m, f.Name)
		for _, imp := range h.imports {
			if !h.ignored {
				all[use{imp.Path, h.command}] = true
				all[use{imp.Path, true}] = true
			}
		}
	}
	return all
}

// header is the start of a Go file, up to the first declaration after the imports.
type header struct {
	imports  []Import // only the imports for which isSensitive is true
	preamble []byte   // the text before the package clause
	// ignored is true if a build constraint mentions the "ignore" tag, as code generators often do.
	ignored   bool
	excluded  bool // the constraint is exactly "//go:build ignore", so the file is not built
	generated bool // the file is marked as generated (go.dev/s/generatedcode)
	command   bool // the file belongs to package main
	complete  bool
}

// reachesFurther reports whether a file that importers of the module never compiled may now be
// compiled by them. That happens if it may have lost its "ignore" tag, or has left package main.
func (h *header) reachesFurther(old header) bool {
	mayHaveLostTag := old.ignored && !bytes.Equal(h.preamble, old.preamble)
	return !h.excluded && (mayHaveLostTag || old.command && !h.command)
}

func (h *header) has(path string) bool {
	return slices.ContainsFunc(h.imports, func(imp Import) bool { return imp.Path == path })
}

// readHeader reads the header of the named file. If it hits an error or a limit, the result's
// complete field is false.
func readHeader(ctx context.Context, m *browse.Module, name string) (h header) {
	f, ok := m.Stat(name)
	if !ok {
		return h
	}

	for limit := int64(8 << 10); !h.complete && limit <= 2<<20 && ctx.Err() == nil; limit *= 16 {
		src, err := m.Head(f, limit)
		if err != nil {
			break
		}
		h = scanHeader(name, src, f.Size <= limit)
	}
	return h
}

func scanHeader(name string, src []byte, wholeFile bool) (h header) {
	var s scanner.Scanner
	file := token.NewFileSet().AddFile("", -1, len(src))
	s.Init(file, src, nil, scanner.ScanComments)

	pkg := ""
	for len(h.imports) < maxFileImports {
		switch pos, tok, text := s.Scan(); tok {
		case token.COMMENT:
			isTag := strings.HasPrefix(text, "//go:build") || strings.HasPrefix(text, "// +build")
			h.ignored = h.ignored || isTag && slices.Contains(strings.Fields(text), "ignore")

			startsLine := file.PositionFor(pos, false).Column == 1
			isIgnoreLine := text == "//go:build ignore" && startsLine && h.preamble == nil
			h.excluded = h.excluded || isIgnoreLine

			isMark := strings.HasPrefix(text, "// Code generated ") && strings.HasSuffix(text, " DO NOT EDIT.")
			h.generated = h.generated || isMark && pkg == ""
		case token.PACKAGE:
			h.preamble = src[:file.Offset(pos)]
		case token.IDENT:
			pkg = cmp.Or(pkg, text)
			h.command = pkg == "main"
		case token.STRING:
			if path, err := strconv.Unquote(text); err == nil && isSensitive(path) && !h.has(path) {
				path = strings.Clone(path[:min(len(path), 100)])
				h.imports = append(h.imports, Import{Path: path, File: name, Line: file.PositionFor(pos, false).Line})
			}
		case token.EOF, token.CONST, token.VAR, token.TYPE, token.FUNC:
			// If src is cut short, a final "var" may be the start of a longer name.
			h.complete = wholeFile || file.Offset(pos)+len("const")+utf8.UTFMax < len(src)
			return h
		}
	}
	return h
}
