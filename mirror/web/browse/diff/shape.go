package diff

import (
	"encoding/binary"
	"go/ast"
	"go/token"
	"hash/maphash"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/module"
)

// The shape of a declaration is a hash of its syntax, without the differences that clients cannot
// notice. For example, "func(a, b int)" and "func(x int, y int)" have the same shape. An imported
// name counts with the path of its package.

// seed is random, so that a module's author cannot search for two declarations with one shape.
var seed = maphash.MakeSeed()

func hash(text string) uint64 { return maphash.String(seed, text) }

const maxFileRefs = 200_000

// ref is a node of some package.
type ref struct {
	pkg string // the import path
	node
}

// shaper computes the shapes of one file's declarations, and collects the names that they use.
type shaper struct {
	pkg     string
	imports map[string][]string // the import paths that a name, or ".", may stand for
	// unnamed has the imports outside the standard library that have no name. Their packages can
	// have any name.
	unnamed  []string
	params   map[string]int // the positions of the type parameters in scope
	refsLeft int

	text          []byte // what take will hash
	uses          []ref
	usesIota      bool
	ignoresValues bool // only the kind of a literal counts
}

func newShaper(pkg string, imports []*ast.ImportSpec) *shaper {
	s := &shaper{pkg: pkg, imports: map[string][]string{}, refsLeft: maxFileRefs}

	for _, spec := range imports {
		importPath, _ := strconv.Unquote(spec.Path.Value) // the parser reports a malformed path
		if spec.Name != nil {
			s.imports[spec.Name.Name] = append(s.imports[spec.Name.Name], importPath)
			continue
		}

		for _, name := range usualNames(importPath) {
			s.imports[name] = append(s.imports[name], importPath)
		}
		if !isStandard(importPath) {
			s.unnamed = append(s.unnamed, importPath)
		}
	}
	return s
}

// usualNames returns the names that a package has by convention, such as "redis" for go-redis/v9.
func usualNames(importPath string) []string {
	unversioned, _, _ := module.SplitPathVersion(importPath)
	name := strings.TrimSuffix(strings.TrimPrefix(path.Base(unversioned), "go-"), "-go")
	return slices.Compact([]string{path.Base(importPath), name})
}

// isExhausted reports whether the file refers to too many names. The shapes are then unusable.
func (s *shaper) isExhausted() bool { return s.refsLeft < 0 }

// take returns the shape of all that was written since the last call, and the names used in it.
func (s *shaper) take() (shape uint64, uses []ref) {
	shape, uses = maphash.Bytes(seed, s.text), slices.Clone(s.uses)
	s.text, s.uses = s.text[:0], s.uses[:0]
	return shape, uses
}

// setTypeParams sets the type parameters in scope: those of a receiver, and the declared ones.
func (s *shaper) setTypeParams(ofReceiver []ast.Expr, declared *ast.FieldList) {
	s.params = nil
	if len(ofReceiver) == 0 && declared == nil {
		return
	}

	var names []string
	for _, x := range ofReceiver {
		names = append(names, typeName(x))
	}
	if declared != nil {
		for _, f := range declared.List {
			names = append(names, fieldNames(f)...)
		}
	}

	s.params = map[string]int{}
	for i, name := range names {
		s.params[name] = i
	}
}

func (s *shaper) word(w string) { s.text = binary.LittleEndian.AppendUint64(s.text, hash(w)) }

// writeShape writes a result of take.
func (s *shaper) writeShape(shape uint64, uses []ref) {
	s.text = binary.LittleEndian.AppendUint64(s.text, shape)
	s.use(uses...)
}

func (s *shaper) use(refs ...ref) {
	s.refsLeft -= len(refs)
	if !s.isExhausted() {
		s.uses = append(s.uses, refs...)
	}
}

// useIfUnexported notes that a declaration names a field or method.
func (s *shaper) useIfUnexported(member string) {
	if !token.IsExported(member) {
		s.use(ref{s.pkg, node{member, unexportedMembers}})
	}
}

// resolve returns the declarations that a name such as T or pkg.T may refer to.
func (s *shaper) resolve(x ast.Expr) (refs []ref) {
	var name string
	var packages []string
	switch x := x.(type) {
	case *ast.Ident:
		name = x.Name
		refs = []ref{{s.pkg, node{name: name}}}
		if token.IsExported(name) {
			packages = s.imports["."]
		}

	case *ast.SelectorExpr:
		if qualifier, ok := x.X.(*ast.Ident); ok {
			name, packages = x.Sel.Name, s.imports[qualifier.Name]
		}
		if name != "" && packages == nil {
			packages = s.unnamed
		}
	}

	s.refsLeft -= len(packages)
	if s.isExhausted() {
		return nil
	}
	for _, pkg := range packages {
		refs = append(refs, ref{pkg, node{name: name}})
	}
	return refs
}

func (s *shaper) write(n ast.Node) { ast.Walk(s, n) }

// writeTypeOf writes the parts of a variable's initial value that its type can depend on.
func (s *shaper) writeTypeOf(value ast.Expr) {
	if call, ok := value.(*ast.CallExpr); ok {
		refs := s.resolve(call.Fun)
		if len(refs) == 1 && slices.Contains(errorConstructors, refs[0]) {
			value = ast.NewIdent("error")
		}
	}

	s.ignoresValues = true
	s.write(value)
	s.ignoresValues = false
}

var errorConstructors = []ref{{"errors", node{name: "New"}}, {"fmt", node{name: "Errorf"}}}

// writeExactly writes an expression whose value is part of a type, such as the length of an array.
func (s *shaper) writeExactly(x ast.Expr) {
	before := s.ignoresValues
	s.ignoresValues = false
	s.write(x)
	s.ignoresValues = before
}

// Visit implements [ast.Visitor]. It returns nil for a node whose children it has written itself.
func (s *shaper) Visit(n ast.Node) ast.Visitor {
	switch n := n.(type) {
	case nil:
		s.word("end") // so that trees with different nesting have different shapes
	case *ast.Ident:
		s.writeIdent(n)
	case *ast.SelectorExpr:
		s.writeSelector(n)
	case *ast.ParenExpr:
		s.write(n.X)
	case *ast.BasicLit:
		s.word(n.Kind.String())
		if !s.ignoresValues {
			s.word(n.Value)
		}

	case *ast.FuncType:
		s.word("func")
		s.writeParams(n.TypeParams)
		s.writeParams(n.Params)
		s.writeParams(n.Results)
	case *ast.FuncLit:
		s.write(n.Type)
	case *ast.ArrayType:
		s.word("[]")
		if n.Len != nil {
			s.word("length")
			s.writeExactly(n.Len)
		}
		s.write(n.Elt)
	case *ast.CompositeLit:
		s.writeLiteral(n)
	case *ast.Field:
		s.writeField(n)
	case *ast.InterfaceType:
		if len(n.Methods.List) > 0 {
			s.word("interface")
			return s
		}
		s.writeIdent(ast.NewIdent("any"))

	case *ast.UnaryExpr:
		s.word("unary " + n.Op.String())
		return s
	case *ast.BinaryExpr:
		s.word(n.Op.String())
		return s
	case *ast.ChanType:
		s.word("chan " + strconv.Itoa(int(n.Dir)))
		return s
	default:
		s.word(reflect.TypeOf(n).String())
		return s
	}
	return nil
}

func (s *shaper) writeIdent(x *ast.Ident) {
	if position, ok := s.params[x.Name]; ok {
		s.word(strconv.Itoa(position))
		return
	}

	s.usesIota = s.usesIota || x.Name == "iota"
	s.writeRefs(s.resolve(x))
}

func (s *shaper) writeRefs(refs []ref) {
	for _, r := range refs {
		s.word(r.pkg)
		s.word(r.name)
	}
	s.use(refs...)
}

func (s *shaper) writeSelector(x *ast.SelectorExpr) {
	s.word(".")
	s.writeRefs(s.resolve(x))

	// Unless it begins with the name of an import, this may select a member of a value or a type.
	if qualifier, ok := x.X.(*ast.Ident); !ok || s.imports[qualifier.Name] == nil {
		s.write(x.X)
		s.word(x.Sel.Name)
		s.useIfUnexported(x.Sel.Name)
	}
}

// writeLiteral writes a composite literal. An outline has only the elements of a [...]T, where
// their number and their keys give the length.
func (s *shaper) writeLiteral(x *ast.CompositeLit) {
	s.word("literal")
	if x.Type != nil {
		s.write(x.Type)
	}

	for _, element := range x.Elts {
		s.word("element")
		if pair, ok := element.(*ast.KeyValueExpr); ok {
			s.writeExactly(pair.Key)
		}
	}
	s.word("end")
}

// writeField writes a member of a struct or interface type that has no name.
func (s *shaper) writeField(f *ast.Field) {
	s.word("member")
	for _, name := range f.Names {
		s.word(name.Name)
		s.useIfUnexported(name.Name)
	}

	s.write(f.Type)
	if f.Tag != nil {
		s.word(f.Tag.Value)
	}
}

// writeParams writes the type of each parameter, so that "a, b int" equals "x int, y int".
func (s *shaper) writeParams(list *ast.FieldList) {
	s.word("parameters")
	if list != nil {
		for _, f := range list.List {
			start := len(s.text)
			s.write(f.Type)
			shape := maphash.Bytes(seed, s.text[start:])

			s.text = s.text[:start]
			for range max(len(f.Names), 1) {
				s.writeShape(shape, nil)
			}
		}
	}
	s.word("end")
}
