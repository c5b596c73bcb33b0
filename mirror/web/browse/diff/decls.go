package diff

import (
	"fmt"
	"go/ast"
	"go/token"
	"hash/maphash"
	"strings"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/web/browse"
)

const maxDeclText = 1000 // maximum length of a listed declaration, in bytes

type declKind uint8

const (
	packageDecl declKind = iota
	constDecl
	varDecl
	funcDecl // also a method
	typeDecl
	fieldDecl
	methodSpecDecl // a method of an interface
	embeddedDecl
)

// decl is the declaration of one name in one file. Each member of a type has its own.
type decl struct {
	name   string // for a member, the name of its type
	member string
	kind   declKind

	constraint string // when the file is built
	shape      uint64
	uses       []ref
	text       string // its source, without the parts that String adds
	iota       int    // -1 unless the value of a constant depends on it

	// These are set for types.
	isAlias bool
	holds   []held
	// fieldOrder is a hash of a struct's field names. It is 0 if one of them is unexported, because
	// clients then cannot write a literal without keys.
	fieldOrder uint64
	fields     uint64 // a hash of the names and types of all fields; 0 if the type has none
}

func (d *decl) fullName() string {
	if d.member == "" {
		return d.name
	}
	return d.name + "." + d.member
}

// String returns the declaration on one line, or "" if d is nil.
func (d *decl) String() string {
	if d == nil {
		return ""
	}

	text := clip(d.text)
	switch d.kind {
	case packageDecl:
		text = "package " + text
	case constDecl:
		text = "const " + d.name + " " + text
	case varDecl:
		text = "var " + d.name + " " + text
	case typeDecl:
		text = "type " + text
	case fieldDecl, methodSpecDecl:
		text = d.fullName() + " " + text
	case embeddedDecl:
		text = d.name + " embeds " + text
	}
	text = strings.Join(strings.Fields(text), " ")
	if d.kind != constDecl {
		text = strings.NewReplacer("( ", "(", ", )", ")").Replace(text) // parameters on several lines
	}

	if d.kind == constDecl && d.iota >= 0 {
		text += fmt.Sprint(" // iota = ", d.iota)
	}
	if d.constraint != "" {
		text += " //go:build " + clip(d.constraint)
	}
	return strings.Clone(printable.Clip(text, maxDeclText))
}

// clip cuts off text that String would not show, even after it has removed the indentation.
func clip(text string) string { return text[:min(len(text), 4*maxDeclText)] }

// fileDecls holds the declarations of a Go file.
type fileDecls struct {
	decls   []*decl // the first is the package clause
	size    int     // estimated bytes in memory
	problem string  // why some declarations may be missing
}

// declReader collects the declarations of one file.
type declReader struct {
	fileDecls
	outline *browse.Outline
	shaper  *shaper
	maxSize int
}

// readDecls returns the declarations of a file in the package importPath. There are none if the
// file belongs to a command or is never built. It omits them if they exceed maxSize.
func readDecls(m *browse.Module, f browse.File, importPath string, maxSize int) fileDecls {
	o, err := m.Outline(f)
	if err != nil {
		return fileDecls{problem: fmt.Sprintf("%s is left out: %v.", f.Name, err)}
	}

	name := o.Syntax.Name.Name
	if name == "main" || name == "documentation" || o.Ignored {
		return fileDecls{}
	}

	r := &declReader{outline: o, shaper: newShaper(importPath, o.Syntax.Imports), maxSize: maxSize}
	r.size = o.Size()
	if o.SyntaxError != "" {
		r.problem = fmt.Sprintf("%s has an error, or syntax of a newer Go: %s.", f.Name, o.SyntaxError)
	}

	r.add(decl{name: packageClause, kind: packageDecl, text: name, shape: hash(name)})
	for _, d := range o.Syntax.Decls {
		switch d := d.(type) {
		case *ast.FuncDecl:
			r.addFunc(d)
		case *ast.GenDecl:
			r.addGroup(d)
		}
	}

	if r.size > maxSize || r.shaper.isExhausted() {
		return fileDecls{problem: f.Name + " is left out: the package is too large."}
	}
	return r.fileDecls
}

func (r *declReader) add(d decl) {
	const declSize, refSize = 250, 120 // a trace also keeps each ref, in a list and a map

	if d.name == "_" || d.member == "_" || r.size > r.maxSize {
		return
	}
	d.constraint = r.outline.Constraint
	r.decls = append(r.decls, &d)
	r.size += declSize + refSize*(len(d.uses)+2*len(d.holds))
}

func (r *declReader) textOf(n ast.Node) string { return r.outline.Text(n.Pos(), n.End()) }

func (r *declReader) addFunc(f *ast.FuncDecl) {
	d := decl{name: f.Name.Name, kind: funcDecl, text: r.outline.Text(f.Pos(), f.Type.End())}

	var params []ast.Expr
	if f.Recv.NumFields() > 0 {
		receiver := ast.Unparen(f.Recv.List[0].Type)
		if pointer, ok := receiver.(*ast.StarExpr); ok {
			r.shaper.word("pointer")
			receiver = pointer.X
		}
		receiver, params = splitInstance(receiver)
		d.name, d.member = typeName(receiver), f.Name.Name
	}

	r.shaper.setTypeParams(params, f.Type.TypeParams)
	r.shaper.write(f.Type)
	d.shape, d.uses = r.shaper.take()
	r.add(d)
}

func (r *declReader) addGroup(group *ast.GenDecl) {
	var values []decl // in a group of constants, a line without values repeats the previous ones

	for line, spec := range group.Specs {
		switch spec := spec.(type) {
		case *ast.TypeSpec:
			r.addType(spec)

		case *ast.ValueSpec:
			if group.Tok == token.VAR || len(spec.Values) > 0 {
				values = r.valuesOf(spec, group.Tok == token.CONST)
			}
			if len(values) == 0 {
				continue
			}

			for i, name := range spec.Names {
				d := values[min(i, len(values)-1)]
				d.name = name.Name
				if d.iota >= 0 {
					d.iota = line
					d.shape += uint64(line)
				}
				if len(spec.Values) == 1 && spec.Type == nil {
					d.shape += uint64(i) // in "var a, b = f()", the position selects the type
				}
				r.add(d)
			}
		}
	}
}

// valuesOf returns a nameless declaration for each value of a line, or one for all variables of a
// line that states their type.
func (r *declReader) valuesOf(spec *ast.ValueSpec, isConst bool) (values []decl) {
	s := r.shaper
	s.setTypeParams(nil, nil)

	typ := decl{kind: varDecl, iota: -1}
	if spec.Type != nil {
		s.write(spec.Type)
		typ.shape, typ.uses = s.take()
		typ.text = r.textOf(spec.Type)
		if !isConst {
			return []decl{typ}
		}
	}

	for _, value := range spec.Values {
		d := decl{kind: varDecl, iota: -1}
		d.text = clip(typ.text) + " = " + clip(r.textOf(value))

		s.usesIota = false
		if isConst {
			d.kind = constDecl
			s.word("const")
			s.writeShape(typ.shape, typ.uses)
			s.write(value)
		} else {
			s.writeTypeOf(value)
		}
		if s.usesIota {
			d.iota = 0
		}

		d.shape, d.uses = s.take()
		r.size += len(d.text)
		if r.size > r.maxSize {
			break
		}
		values = append(values, d)
	}
	return values
}

func (r *declReader) addType(spec *ast.TypeSpec) {
	s := r.shaper
	d := decl{name: spec.Name.Name, kind: typeDecl, isAlias: spec.Assign.IsValid(), text: r.textOf(spec)}
	s.setTypeParams(nil, spec.TypeParams)
	d.holds = s.heldBy(spec.Type)

	s.word(fmt.Sprint("type ", d.isAlias))
	s.writeParams(spec.TypeParams)
	head := r.outline.Text(spec.Pos(), spec.Type.Pos())

	var members []*ast.Field
	switch t := spec.Type.(type) {
	case *ast.StructType:
		s.word("struct")
		members = t.Fields.List
		d.text, d.fieldOrder = head+"struct", fieldOrder(members)

	case *ast.InterfaceType:
		s.word("interface")
		var embedded []string
		for _, f := range t.Methods.List {
			if f.Names == nil {
				s.write(f.Type)
				embedded = append(embedded, r.textOf(f))
			} else {
				s.useIfUnexported(f.Names[0].Name)
				members = append(members, f)
			}
		}

		d.text = head + "interface"
		if embedded != nil {
			d.text += "{ " + strings.Join(embedded, "; ") + " }"
		}

	default:
		s.write(t)
	}

	d.shape, d.uses = s.take()

	_, isInterface := spec.Type.(*ast.InterfaceType)
	for _, f := range members {
		r.addMembers(&d, f, isInterface)
	}
	r.add(d)
}

// addMembers adds the fields or the method in one line of a type, and updates owner.fields.
func (r *declReader) addMembers(owner *decl, f *ast.Field, isMethod bool) {
	d := decl{name: owner.name, kind: fieldDecl, text: r.outline.Text(f.Type.Pos(), f.End())}
	if isMethod {
		d.kind = methodSpecDecl
	}
	if f.Names == nil {
		d.kind = embeddedDecl
		r.shaper.word("embedded")
	}

	r.shaper.write(f.Type)
	typeShape, uses := r.shaper.take()
	d.shape, d.uses = typeShape, uses
	if f.Tag != nil {
		d.shape += hash(f.Tag.Value) // conversions ignore tags
	}

	for _, name := range fieldNames(f) {
		d.member = name
		r.add(d)
		if !isMethod {
			owner.fields = maphash.Comparable(seed, [...]uint64{owner.fields, hash(name), typeShape})
		}
	}
}

// fieldOrder returns the value of [decl.fieldOrder].
func fieldOrder(fields []*ast.Field) uint64 {
	var all []string
	for _, f := range fields {
		for _, name := range fieldNames(f) {
			if !token.IsExported(name) {
				return 0
			}
			all = append(all, name)
		}
	}
	return hash(strings.Join(all, " ")) | 1
}

func fieldNames(f *ast.Field) (names []string) {
	if f.Names == nil {
		return []string{typeName(f.Type)}
	}
	for _, name := range f.Names {
		names = append(names, name.Name)
	}
	return names
}

// typeName returns the name in an embedded field or a receiver, such as "List" for *pkg.List[T].
func typeName(x ast.Expr) string {
	if pointer, ok := ast.Unparen(x).(*ast.StarExpr); ok {
		x = pointer.X
	}

	switch x, _ := splitInstance(x); x := x.(type) {
	case *ast.Ident:
		return x.Name
	case *ast.SelectorExpr:
		return x.Sel.Name
	}
	return "_"
}

// splitInstance splits Map[K, V] into Map and its type arguments.
func splitInstance(x ast.Expr) (generic ast.Expr, args []ast.Expr) {
	switch x := ast.Unparen(x).(type) {
	case *ast.IndexExpr:
		return x.X, []ast.Expr{x.Index}
	case *ast.IndexListExpr:
		return x.X, x.Indices
	default:
		return x, nil
	}
}
