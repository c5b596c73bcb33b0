package browse

import (
	"cmp"
	"go/ast"
	"go/doc"
	"go/token"
	"slices"
)

// exportedDocs returns the documentation for p's exported declarations. As a side effect, it
// removes unexported declarations from the syntax trees.
func (p *parsedPackage) exportedDocs(examples []*ast.File) (*doc.Package, error) {
	// Unless AllDecls is set, go/doc misses methods that are promoted through two unexported types.
	// Collect them in a separate pass, and merge them into the result below.
	all, err := doc.NewFromFiles(p.fset, p.files, p.Path, doc.AllDecls|doc.PreserveAST)
	if err != nil {
		return nil, err
	}

	promoted := map[string][]*doc.Func{}
	for _, t := range all.Types {
		promoted[t.Name] = slices.DeleteFunc(t.Methods, func(f *doc.Func) bool {
			return f.Level < 2 || !ast.IsExported(f.Name)
		})
	}

	d, err := doc.NewFromFiles(p.fset, slices.Concat(p.files, examples), p.Path)
	if err != nil {
		return nil, err
	}

	for _, t := range d.Types {
		for _, f := range promoted[t.Name] {
			f.Decl.Doc, f.Decl.Body = nil, nil
			t.Methods = append(t.Methods, f)
		}
		slices.SortStableFunc(t.Methods, func(a, b *doc.Func) int { return cmp.Compare(a.Name, b.Name) })
		t.Methods = slices.CompactFunc(t.Methods, func(a, b *doc.Func) bool { return a.Name == b.Name })
	}
	return d, nil
}

// embeddingIsBounded reports whether go/doc can collect the promoted methods in reasonable time.
// Package go/doc follows every path through embedded types, which can take exponential time.
func embeddingIsBounded(files []*ast.File) bool {
	embeds := map[string][]string{} // for each type, the types that it embeds
	methods := map[string]int{}     // for each type, its number of methods
	for _, file := range files {
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil && len(f.Recv.List) > 0 {
				if name := embeddedName(&ast.Field{Type: f.Recv.List[0].Type}); name != nil {
					methods[name.Name]++
				}
			}

			gen, ok := decl.(*ast.GenDecl)
			if !ok || gen.Tok != token.TYPE {
				continue
			}
			for _, spec := range gen.Specs {
				spec := spec.(*ast.TypeSpec)
				for _, f := range members(spec) {
					if name := embeddedName(f); name != nil {
						embeds[spec.Name.Name] = append(embeds[spec.Name.Name], name.Name)
					}
				}
			}
		}
	}

	// Follow the same paths as go/doc, counting each embedded type and method against a budget.
	left := maxPromoted
	visiting := map[string]bool{}
	var walk func(name string)
	walk = func(name string) {
		visiting[name] = true
		for _, inner := range embeds[name] {
			left--
			if left >= 0 && !visiting[inner] {
				left -= methods[inner]
				walk(inner)
			}
		}
		delete(visiting, name)
	}

	for name := range embeds {
		walk(name)
	}
	return left >= 0
}
