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

// header is the start of a Go file, up to the first declaration after the imports.
type header struct {
	imports  []Import // only the imports for which isSensitive is true
	preamble []byte   // the text before the package clause
	// hasIgnoreTag is true if a build constraint mentions the "ignore" tag, as code generators
	// often do.
	hasIgnoreTag bool
	neverBuilt   bool // the constraint is exactly "//go:build ignore", so the file is not built
	generated    bool // the file is marked as generated (go.dev/s/generatedcode)
	isCommand    bool // the file belongs to package main
	complete     bool // all imports of the file were read
}

// mayHaveBecomeLibrary reports whether a file that was not library code in the old version may now
// be compiled into other programs. That is so if the file has left package main, or may have lost
// its "ignore" build tag.
func (h *header) mayHaveBecomeLibrary(old header) bool {
	mayHaveLostTag := old.hasIgnoreTag && !bytes.Equal(h.preamble, old.preamble)
	return !h.neverBuilt && (mayHaveLostTag || old.isCommand && !h.isCommand)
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

	// Read a short prefix first, and longer ones only if the imports extend beyond it.
	const minPrefix, maxPrefix = 8 << 10, 2 << 20
	for limit := int64(minPrefix); !h.complete && limit <= maxPrefix && ctx.Err() == nil; limit *= 16 {
		src, err := m.Head(f, limit)
		if err != nil {
			break
		}
		h = scanHeader(name, src, f.Size <= limit)
	}
	return h
}

// scanHeader extracts the header from src. If wholeFile is false, src is only the start of the
// file.
func scanHeader(name string, src []byte, wholeFile bool) (h header) {
	const obeyLineDirectives = false // a //line comment must not falsify positions

	var s scanner.Scanner
	file := token.NewFileSet().AddFile("", -1, len(src))
	s.Init(file, src, nil, scanner.ScanComments)

	pkg := ""
	for len(h.imports) < maxFileImports {
		pos, tok, text := s.Scan()
		switch tok {
		case token.COMMENT:
			isTag := strings.HasPrefix(text, "//go:build") || strings.HasPrefix(text, "// +build")
			h.hasIgnoreTag = h.hasIgnoreTag || isTag && slices.Contains(strings.Fields(text), "ignore")

			startsLine := file.PositionFor(pos, obeyLineDirectives).Column == 1
			isIgnoreLine := text == "//go:build ignore" && startsLine && h.preamble == nil
			h.neverBuilt = h.neverBuilt || isIgnoreLine

			isMark := strings.HasPrefix(text, "// Code generated ") && strings.HasSuffix(text, " DO NOT EDIT.")
			h.generated = h.generated || isMark && pkg == ""
		case token.PACKAGE:
			h.preamble = src[:file.Offset(pos)]
		case token.IDENT:
			pkg = cmp.Or(pkg, text)
			h.isCommand = pkg == "main"
		case token.STRING:
			if path, err := strconv.Unquote(text); err == nil && isSensitive(path) && !h.has(path) {
				path = strings.Clone(path[:min(len(path), 100)])
				line := file.PositionFor(pos, obeyLineDirectives).Line
				h.imports = append(h.imports, Import{Path: path, File: name, Line: line})
			}
		case token.EOF, token.CONST, token.VAR, token.TYPE, token.FUNC:
			// If src is truncated, a keyword at its very end may really be the start of an import's
			// name, such as "var" in "variants". Trust the keyword only if more text follows it.
			h.complete = wholeFile || file.Offset(pos)+len("const")+utf8.UTFMax < len(src)
			return h
		}
	}
	return h
}
