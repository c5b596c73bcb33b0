package browse

import (
	"bytes"
	"cmp"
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

// API is the exported interface of a package on its default platform.
type API struct {
	Package
	Symbols  []Symbol // sorted by name; empty for package main
	Problems []string // messages for the user about anything that was omitted
}

// Symbol is an exported name.
type Symbol struct {
	Name string // such as "Client.Do"; doubles as the anchor in the documentation
	Kind string // const, var, func, type, method or field
	Decl string // the declaration on one line, without comments or members (which are separate symbols)
}

// API returns the exported names of the package in dir. It parses the package on each call. The
// error matches [fs.ErrNotExist] if dir has no package.
func (m *Module) API(dir string) (api *API, err error) {
	defer recoverAs(&err)
	defer m.LockIfLarge(dir)()

	p, err := m.parse(dir, defaultGOOS)
	if err != nil {
		return nil, err
	}

	d, err := p.exportedDocs(nil)
	if err != nil {
		return nil, err
	}

	api = &API{Package: p.Package, Problems: p.problems}
	api.Synopsis = synopsis(d.Doc)
	if p.Name == "main" {
		return api, nil
	}

	api.addValuesAndFuncs(slices.Concat(d.Consts, d.Vars), d.Funcs)
	for _, t := range d.Types {
		api.addType(t.Decl.Specs[0].(*ast.TypeSpec))
		api.addValuesAndFuncs(slices.Concat(t.Consts, t.Vars), t.Funcs)
		for _, f := range t.Methods {
			api.add(t.Name+"."+f.Name, "method", oneLine(f.Decl))
		}
	}

	slices.SortStableFunc(api.Symbols, func(a, b Symbol) int { return cmp.Compare(a.Name, b.Name) })
	return api, nil
}

// add adds a symbol, unless it is unexported or the API already has maxSymbols.
func (a *API) add(name, kind, decl string) {
	if !token.IsExported(name[strings.IndexByte(name, '.')+1:]) || len(a.Symbols) == maxSymbols {
		return
	}

	a.Symbols = append(a.Symbols, Symbol{Name: name, Kind: kind, Decl: decl})
	if len(a.Symbols) == maxSymbols {
		a.Problems = append(a.Problems, "The package has too many exported names. Some are left out.")
	}
}

// addValuesAndFuncs adds constants, variables and functions.
func (a *API) addValuesAndFuncs(values []*doc.Value, funcs []*doc.Func) {
	for _, v := range values {
		kind := v.Decl.Tok.String()
		typ := ""
		for _, spec := range v.Decl.Specs {
			spec := spec.(*ast.ValueSpec)
			if spec.Type != nil {
				typ = " " + oneLine(spec.Type)
			} else if len(spec.Values) > 0 { // a constant with neither type nor value inherits the previous type
				typ = ""
			}

			for i, name := range spec.Names {
				decl := kind + " " + name.Name + typ
				if i < len(spec.Values) && (kind == "const" || typ == "") {
					decl += " = " + oneLine(spec.Values[i])
				}
				a.add(name.Name, kind, decl)
			}
		}
	}

	for _, f := range funcs {
		a.add(f.Name, "func", oneLine(f.Decl))
	}
}

// addType adds a type, and each of its struct fields or interface methods as a separate symbol.
func (a *API) addType(spec *ast.TypeSpec) {
	head := *spec // the declaration without its fields and methods
	memberKind := "field"
	switch t := spec.Type.(type) {
	case *ast.StructType:
		head.Type = ast.NewIdent("struct")
	case *ast.InterfaceType:
		memberKind = "method"
		embedded := slices.DeleteFunc(slices.Clone(t.Methods.List), func(f *ast.Field) bool { return f.Names != nil })
		head.Type = ast.NewIdent("interface")
		if len(embedded) > 0 {
			head.Type = &ast.InterfaceType{Methods: &ast.FieldList{List: embedded}}
		}
	}

	a.add(spec.Name.Name, "type", "type "+oneLine(&head))

	for _, f := range members(spec) {
		typ := oneLine(f.Type)
		for _, name := range f.Names {
			a.add(spec.Name.Name+"."+name.Name, memberKind, spec.Name.Name+"."+name.Name+" "+typ)
		}
		if name := embeddedName(f); name != nil && memberKind == "field" {
			a.add(spec.Name.Name+"."+name.Name, memberKind, spec.Name.Name+" embeds "+typ)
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
