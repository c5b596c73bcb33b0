package browse

import (
	"bytes"
	"go/ast"
	"go/printer"
	"go/token"
	"maps"
	"path"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/mod/module"
)

// maxPrinted limits the size of a formatted declaration, in bytes. Padding for alignment can make
// the output far longer than the source.
const maxPrinted = 4 << 20

// limitedBuffer collects the output of go/printer, up to maxPrinted.
type limitedBuffer struct{ bytes.Buffer }

func (p *limitedBuffer) Write(b []byte) (int, error) {
	if p.Len()+len(b) > maxPrinted {
		return 0, ErrTooLarge
	}
	return p.Buffer.Write(b)
}

// format prints a node as gofmt does.
func format(fset *token.FileSet, node any) string {
	var p limitedBuffer
	config := printer.Config{Mode: printer.UseSpaces | printer.TabIndent, Tabwidth: 8}
	if err := config.Fprint(&p, fset, node); err != nil {
		return "// This declaration is too large. Read it in the source."
	}
	return p.String()
}

// anchorsOf returns the HTML anchor names, such as "Client.Timeout", for the exported constants,
// variables, fields and methods in a declaration.
func anchorsOf(decl ast.Decl) map[*ast.Ident]string {
	anchors := map[*ast.Ident]string{}
	define := func(prefix string, names ...*ast.Ident) {
		for _, id := range names {
			if id != nil && id.IsExported() {
				anchors[id] = prefix + id.Name
			}
		}
	}

	gen, ok := decl.(*ast.GenDecl)
	if !ok {
		return anchors
	}

	for _, spec := range gen.Specs {
		switch spec := spec.(type) {
		case *ast.ValueSpec:
			define("", spec.Names...)
		case *ast.TypeSpec:
			for _, f := range members(spec) {
				define(spec.Name.Name+".", f.Names...)
				if _, isStruct := spec.Type.(*ast.StructType); isStruct {
					define(spec.Name.Name+".", embeddedName(f))
				}
			}
		}
	}
	return anchors
}

// decl writes a declaration with its anchors and links. Package go/printer emits identifiers in the
// order in which [ast.Inspect] visits them, so each name in the output can be matched to its syntax
// node.
func (r *renderer) decl(decl ast.Decl) {
	f, isFunc := decl.(*ast.FuncDecl)
	if isFunc {
		r.html(`<pre class="decl func">`)
	} else {
		r.html(`<pre class="decl">`)
	}
	defer r.html("</pre>\n")

	if isFunc && r.invalidSources[r.fileName(f)] != nil {
		r.code(r.signature(f))
		return
	}

	idents, targets := r.linkTargets(decl)
	anchors := anchorsOf(decl)
	writeIdent := func(name string) {
		var id *ast.Ident
		if len(idents) > 0 && idents[0].Name == name {
			id, idents = idents[0], idents[1:]
		}

		anchor, link := anchors[id], targets[id]
		if anchor != "" && r.Len() < maxMarkup {
			r.html("<span", r.id(anchor), ">")
			defer r.html("</span>")
		}

		linksElsewhere := link != target{} && link != target{name: anchor}
		switch {
		case name == elided:
			r.html(`<span class="c">/* the long value is in the source */</span>`)
		case linksElsewhere && r.Len() < maxMarkup:
			r.link(link, name)
		default:
			r.text(name)
		}
	}
	r.linkedCode(format(r.fset, decl), writeIdent, r.commentLine)
}

// signature returns the declaration of a function. If the file has syntax errors, it returns the
// original source text. The syntax tree would omit constructs that our parser does not support,
// such as type parameters on a method.
func (r *renderer) signature(f *ast.FuncDecl) string {
	src := r.invalidSources[r.fileName(f)]
	file := r.fset.File(f.Pos())
	if src == nil {
		return oneLine(f)
	}
	start := file.Offset(f.Pos())
	end := min(file.Offset(f.Type.End()), start+maxDecl)
	return string(src[start:max(start, end)])
}

// linkTargets returns the identifiers of a declaration in source order, and the link target of
// each.
func (r *renderer) linkTargets(decl ast.Decl) (idents []*ast.Ident, targets map[*ast.Ident]target) {
	targets = map[*ast.Ident]target{}
	imports := r.imports[r.fileName(decl)]

	params := map[string]bool{} // the names of the type parameters
	declare := func(list *ast.FieldList) {
		if list == nil {
			return
		}
		for _, f := range list.List {
			for _, name := range f.Names {
				params[name.Name] = true
			}
		}
	}
	noLink := func(id *ast.Ident) { targets[id] = target{} }

	ast.Inspect(decl, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			noLink(n.Name)
			declare(n.Type.TypeParams)
			declare(receiverParams(n))
		case *ast.TypeSpec:
			noLink(n.Name)
			declare(n.TypeParams)
		case *ast.Field:
			for _, id := range n.Names {
				noLink(id)
			}
		case *ast.KeyValueExpr:
			if id, ok := n.Key.(*ast.Ident); ok {
				noLink(id)
			}
		case *ast.SelectorExpr:
			noLink(n.Sel)
			if x, ok := n.X.(*ast.Ident); ok && imports[x.Name] != "" {
				targets[x] = target{path: imports[x.Name]}
				targets[n.Sel] = target{path: imports[x.Name], name: n.Sel.Name}
			}
		case *ast.Ident:
			idents = append(idents, n)
			if _, known := targets[n]; !known && r.names[n.Name] && !params[n.Name] {
				targets[n] = target{name: n.Name}
			}
		}
		return true
	})
	return idents, targets
}

// receiverParams returns the type parameters in the receiver of a method, or nil for a function.
func receiverParams(f *ast.FuncDecl) *ast.FieldList {
	if f.Recv == nil || len(f.Recv.List) == 0 {
		return nil
	}

	var names []*ast.Ident // the receiver's type, and then its parameters
	for n := range ast.Preorder(f.Recv.List[0].Type) {
		if name, ok := n.(*ast.Ident); ok {
			names = append(names, name)
		}
	}
	return &ast.FieldList{List: []*ast.Field{{Names: names[min(len(names), 1):]}}}
}

// importsOf maps the package names that a file uses to their import paths. Unless an import is
// named, its name is guessed from the path: "gopkg.in/yaml.v3" and "example.com/go-yaml/v2" both
// give yaml.
func importsOf(file *ast.File) map[string]string {
	isSeparator := func(c rune) bool { return c != '_' && unicode.IsPunct(c) }

	imports, guesses := map[string]string{}, map[string]string{}
	for _, spec := range file.Imports {
		importPath, _ := strconv.Unquote(spec.Path.Value) // a malformed path yields "", which gets no link
		if spec.Name != nil {
			imports[spec.Name.Name] = importPath
			continue
		}

		imports[path.Base(importPath)] = importPath
		prefix, _, _ := module.SplitPathVersion(importPath)
		for word := range strings.FieldsFuncSeq(path.Base(prefix), isSeparator) {
			guesses[word] = importPath
		}
	}

	maps.Copy(guesses, imports)
	return guesses
}
