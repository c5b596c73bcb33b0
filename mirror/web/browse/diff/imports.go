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

const (
	maxImports     = 5000 // imports that a report lists
	maxFileImports = 100  // sensitive imports of one file
)

// Import is a sensitive import that a file did not have before.
type Import struct {
	Path string `json:"import"` // "C" is cgo
	File string `json:"file"`
	Line int    `json:"line"`
	// Known says that another file of the package has imported the same path before.
	Known bool `json:"knownInPackage"`
	// KnownInModule says that some package of the module has imported the path before.
	KnownInModule bool `json:"knownInModule"`
	Generated     bool `json:"generated,omitempty"` // see [File]

	inCommand bool
}

func isSensitive(path string) bool {
	return slices.Contains([]string{"os/exec", "unsafe", "C", "net"}, path) || strings.HasPrefix(path, "net/")
}

// compareImports looks at each file by itself, whatever its build constraints are. Otherwise an old
// file that no build uses could hide a new import of its package.
func (r *Report) compareImports(ctx context.Context, from, to *browse.Module) error {
	oldFiles := map[string][]browse.File{}
	for _, f := range from.Files("") {
		if isBuilt(f.Name) {
			oldFiles[dirOf(f.Name)] = append(oldFiles[dirOf(f.Name)], f)
		}
	}

	known := map[string]map[use]bool{} // by directory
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

		old := readHeader(ctx, from, f.Name) // if it is incomplete, more imports count as new, which is safe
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

	// These steps only make warnings milder. They come last, so that the time limit hides no warning.
	r.markKnownInModule(ctx, from)
	r.markGenerated(ctx, from, to)
	if ctx.Err() != nil && len(r.Imports) > 0 {
		r.Limits = append(r.Limits, "The time did not suffice to sort the new imports. The module may have had some before.")
	}
	return nil
}

// markKnownInModule sets KnownInModule. It counts only the old files that a dependent's program can
// contain. Otherwise os/exec in a tool or in test data would make its first use in a library known.
func (r *Report) markKnownInModule(ctx context.Context, from *browse.Module) {
	missing := map[string]bool{} // not found in a library yet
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

// use is an import in a directory. Build tags let a command share the directory of a library.
type use struct {
	path      string
	inCommand bool
}

// importsOf returns the uses that count as known because of files. An import of a library is also
// known for a command, but not the reverse.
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
	imports   []Import // the sensitive ones
	preamble  []byte   // the text before the package clause
	ignored   bool     // it mentions the build tag "ignore", as generators do
	excluded  bool     // it has exactly "//go:build ignore", which keeps it out of builds
	generated bool     // it has the comment of go.dev/s/generatedcode
	command   bool     // its package is main
	complete  bool
}

// reachesFurther reports whether a dependent may now build a file that it could not build before.
func (h *header) reachesFurther(old header) bool {
	mayHaveLostTag := old.ignored && !bytes.Equal(h.preamble, old.preamble)
	return !h.excluded && (mayHaveLostTag || old.command && !h.command)
}

func (h *header) has(path string) bool {
	return slices.ContainsFunc(h.imports, func(imp Import) bool { return imp.Path == path })
}

// readHeader returns an incomplete header after any error or limit.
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
