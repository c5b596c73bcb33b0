package browse

import (
	"cmp"
	"context"
	"go/ast"
	"go/token"
	"path"
	"strconv"
	"strings"

	"modmirror/mirror/artifact"
)

// constantBudget limits the memory and time for the constants of one module. A node of syntax, a
// step of a computation, and each 32 bytes of their texts cost one unit.
const constantBudget = 1_000_000

const maxNameHeads = 4 // files that are read for the name of an imported package

// Exports reads the APIs of a module for a comparison. It belongs to one goroutine.
type Exports struct {
	*Module
	ctx    context.Context
	scopes map[string]*scope // by directory; nil: it has no readable package
	names  map[string]string // package names by directory
	left   int               // the unused part of constantBudget
	depth  int               // the current depth of calls to eval
}

// scope has the declarations of one package on which constants can depend.
type scope struct {
	constants map[string]*constDecl
	types     map[string]string // "int" for "type Kind int"
}

// constDecl is one constant, with the type and expression that it may repeat from an earlier line.
type constDecl struct {
	scope     *scope
	imports   map[string][]string // the file's imports from this module: directories by name
	typ, expr ast.Expr            // typ may be nil
	iota      int
	value     *constValue // nil: not computed yet
}

// Key identifies the zip of m, for caches.
func (m *Module) Key() string { return m.key }

// Exports returns a reader of the APIs of m. After ctx has ended, it parses no further packages to
// compute constants.
func (m *Module) Exports(ctx context.Context) *Exports {
	return &Exports{Module: m, ctx: ctx, scopes: map[string]*scope{}, names: map[string]string{}, left: constantBudget}
}

// API is like [Module.API], but each symbol has its Shape, and constants show their values.
func (e *Exports) API(dir string) (api *API, err error) {
	defer recoverAs(&err)
	api, err = e.readAPI(dir, e)
	if err != nil {
		return nil, err
	}

	for i, s := range api.Symbols {
		c := e.scopes[dir].constants[s.Name]
		if c == nil || s.Kind != "const" {
			continue
		}

		v := e.valueOf(c)
		if v.isUnknown {
			continue
		}

		text := v.text
		if literal, ok := c.expr.(*ast.BasicLit); ok && literal.Kind != token.STRING {
			text = literal.Value // 0o644 and 'a' say more than 420 and 97
		}
		head := strings.TrimSpace("const " + s.Name + " " + v.typ)
		api.Symbols[i].Decl = head + " = " + artifact.Clip(text, maxDecl)
		api.Symbols[i].Shape = head + " = " + v.text
	}

	for _, s := range api.Symbols {
		if s.Shape == "" {
			api.Problems = append(api.Problems, "The value of "+s.Name+" is too large or too complex to compare.")
			break
		}
	}
	return api, nil
}

// DirOf returns the directory of an import path, if that is below the module's path.
func (e *Exports) DirOf(importPath string) (dir string, ok bool) {
	if importPath == e.Version.Path {
		return "", true
	}
	return strings.CutPrefix(importPath, e.Version.Path+"/")
}

// scopeOf returns the scope of the package in dir, or nil.
func (e *Exports) scopeOf(dir string) *scope {
	if s, ok := e.scopes[dir]; ok {
		return s
	}
	if e.ctx.Err() != nil {
		e.left = 0
		return nil
	}

	defer e.reserve(dir)()
	e.scopes[dir] = nil
	if p, err := e.parse(dir, ""); err == nil {
		e.addScope(p)
	}
	return e.scopes[dir]
}

// addScope records the constants and types of p. It must run before go/doc removes the unexported
// names from p.
func (e *Exports) addScope(p *parsed) {
	if e.scopes[p.Dir] != nil {
		return
	}

	s := &scope{map[string]*constDecl{}, map[string]string{}}
	e.scopes[p.Dir] = s

	for _, file := range p.files {
		imports := e.ownImports(file)
		for _, decl := range file.Decls {
			if group, ok := decl.(*ast.GenDecl); ok && (group.Tok == token.CONST || group.Tok == token.TYPE) {
				e.addGroup(constDecl{scope: s, imports: imports}, group)
			}
		}
	}
}

// ownImports returns the directories of this module that a file imports, by their names in the file.
// Only the name "." can have several.
func (e *Exports) ownImports(file *ast.File) map[string][]string {
	imports := map[string][]string{}
	for _, spec := range file.Imports {
		importPath, _ := strconv.Unquote(spec.Path.Value) // a malformed one is not in the module
		dir, ok := e.DirOf(importPath)

		switch {
		case !ok || !e.spendOn(spec):
		case spec.Name != nil:
			imports[spec.Name.Name] = append(imports[spec.Name.Name], dir)
		default:
			imports[e.packageName(dir)] = []string{dir}
		}
	}
	return imports
}

// packageName returns the name of the package in dir, such as "redis" for go-redis/v9. If its first
// files do not tell, it guesses from the path.
func (e *Exports) packageName(dir string) string {
	if name, ok := e.names[dir]; ok {
		return name
	}

	p := Package{Dir: dir, Path: e.ImportPath(dir)}
	if e.ctx.Err() == nil {
		_, _ = e.summarize(&p, e.goFiles(dir, false), new(maxNameHeads)) // the comparison of files reports damage
	}

	e.names[dir] = cmp.Or(p.Name, path.Base(p.Path))
	return e.names[dir]
}

// addGroup adds constants or types. c has the scope and the imports of their file.
func (e *Exports) addGroup(c constDecl, group *ast.GenDecl) {
	var values []ast.Expr
	for i, spec := range group.Specs {
		switch spec := spec.(type) {
		case *ast.TypeSpec:
			if name, ok := spec.Type.(*ast.Ident); ok && e.spendOn(spec) {
				c.scope.types[spec.Name.Name] = name.Name
			}

		case *ast.ValueSpec:
			if !e.spendOn(spec) {
				return
			}
			if len(spec.Values) > 0 {
				c.typ, values = spec.Type, spec.Values
			}
			for j, name := range spec.Names[:min(len(spec.Names), len(values))] {
				c.expr, c.iota = values[j], i
				c.scope.constants[name.Name] = new(c)
			}
		}
	}
}

// spend takes the cost of a text from the budget, and reports whether some is left.
func (e *Exports) spend(bytes int) bool {
	e.left -= 1 + bytes/32
	return e.left > 0
}

func (e *Exports) spendOn(node ast.Node) bool {
	for range ast.Preorder(node) {
		e.left--
	}
	return e.spend(max(int(node.End()-node.Pos()), 0))
}
