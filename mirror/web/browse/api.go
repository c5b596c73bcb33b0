package browse

import (
	"bytes"
	"go/ast"
	"go/doc"
	"go/scanner"
	"go/token"
	"maps"
	"slices"
	"strconv"
	"strings"

	"modmirror/mirror/base/printable"
)

const (
	maxImports = 5000
	maxSymbols = 100_000
	maxDecl    = 1000 // maximum length of a one-line declaration, in bytes

	minImportBytes = 4 << 10
	maxImportBytes = 2 << 20 // how many bytes of a file are searched for imports
	maxImportPath  = 500     // longer import paths are truncated
)

// ExportedNames returns up to maxSymbols sorted names, such as "Client.Do", that the package in dir
// exports on its default platform. It parses the package on each call. The error matches
// [fs.ErrNotExist] if dir has no package.
func (m *Module) ExportedNames(dir string) (names []string, err error) {
	defer recoverAs(&err)
	defer m.LockIfLarge(dir)()

	p, err := m.parse(dir, defaultGOOS)
	if err != nil {
		return nil, err
	}
	if p.Name == "main" {
		return nil, nil
	}

	d, err := p.exportedDocs(nil)
	if err != nil {
		return nil, err
	}

	var list nameList
	list.addValuesAndFuncs(slices.Concat(d.Consts, d.Vars), d.Funcs)
	for _, t := range d.Types {
		list.addType(t)
		list.addValuesAndFuncs(slices.Concat(t.Consts, t.Vars), t.Funcs)
	}

	slices.Sort(list)
	return list, nil
}

type nameList []string

// add adds a name after its prefix, unless it is unexported or the list is full.
func (l *nameList) add(prefix, name string) {
	if token.IsExported(name) && len(*l) < maxSymbols {
		*l = append(*l, prefix+name)
	}
}

func (l *nameList) addValuesAndFuncs(values []*doc.Value, funcs []*doc.Func) {
	for _, v := range values {
		for _, name := range v.Names {
			l.add("", name)
		}
	}
	for _, f := range funcs {
		l.add("", f.Name)
	}
}

// addType adds a type, and its fields and methods.
func (l *nameList) addType(t *doc.Type) {
	l.add("", t.Name)
	prefix := t.Name + "."
	for _, f := range t.Methods {
		l.add(prefix, f.Name)
	}

	spec := t.Decl.Specs[0].(*ast.TypeSpec)
	_, isStruct := spec.Type.(*ast.StructType)
	for _, f := range members(spec) {
		for _, name := range f.Names {
			l.add(prefix, name.Name)
		}
		if name := embeddedName(f); name != nil && isStruct {
			l.add(prefix, name.Name)
		}
	}
}

// members returns the fields of a struct or the elements of an interface.
func members(spec *ast.TypeSpec) []*ast.Field {
	switch t := spec.Type.(type) {
	case *ast.StructType:
		return t.Fields.List
	case *ast.InterfaceType:
		return t.Methods.List
	}
	return nil
}

// embeddedName returns the name of an embedded field, or nil if f is not embedded.
func embeddedName(f *ast.Field) *ast.Ident {
	if f.Names != nil {
		return nil
	}

	x := f.Type
	for {
		switch t := x.(type) {
		case *ast.Ident:
			return t
		case *ast.SelectorExpr:
			return t.Sel
		case *ast.StarExpr:
			x = t.X
		case *ast.ParenExpr:
			x = t.X
		case *ast.IndexExpr:
			x = t.X
		case *ast.IndexListExpr:
			x = t.X
		default:
			return nil
		}
	}
}

// oneLine prints a node without line breaks. It removes the comments from the node.
func oneLine(node ast.Node) string {
	ast.Inspect(node, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Field:
			n.Doc, n.Comment = nil, nil
		case *ast.TypeSpec:
			n.Doc, n.Comment = nil, nil
		}
		return true
	})

	text := format(token.NewFileSet(), node) // without positions, the printer ignores the source's line breaks
	text = strings.Join(strings.Fields(text[:min(len(text), 4*maxDecl)]), " ")
	return printable.Clip(strings.ReplaceAll(text, elided, "…"), maxDecl)
}

// Imports returns the sorted imports of all non-test Go files in dir, regardless of build
// constraints. "C" means cgo. If complete is false, a limit was reached and some imports may be
// missing.
func (m *Module) Imports(dir string) (imports []string, complete bool, err error) {
	seen := map[string]bool{}
	left := int64(maxGoBytes)
	complete = true

	for _, f := range m.GoFiles(dir) {
		// Imports are at the top of a file, so read a small prefix first, and a longer one only if
		// the imports extend beyond it.
		done := false
		for limit := int64(minImportBytes); !done && limit <= min(left, maxImportBytes); limit *= 8 {
			src, err := m.Head(f, limit)
			if err != nil {
				return nil, false, err
			}

			left -= int64(len(src))
			done = scanImports(src, f.Size <= limit, seen)
		}
		complete = complete && done
	}
	return slices.Sorted(maps.Keys(seen)), complete, nil
}

// scanImports adds the imports of src to seen, and reports whether it found all imports of the
// file. If wholeFile is false, src is only the start of the file.
func scanImports(src []byte, wholeFile bool, seen map[string]bool) bool {
	if !wholeFile {
		src = src[:bytes.LastIndexByte(src, '\n')+1] // half a name could look like a keyword
	}

	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(src)), src, nil, 0)

	for len(seen) < maxImports {
		_, tok, lit := s.Scan()
		switch tok {
		case token.EOF:
			return wholeFile
		case token.CONST, token.VAR, token.TYPE, token.FUNC:
			return true
		case token.STRING:
			if path, err := strconv.Unquote(lit); err == nil {
				seen[printable.Clip(path, maxImportPath)] = true
			}
		}
	}
	return false
}
