package browse

import (
	"cmp"
	"context"
	"go/ast"
	"go/token"
	"path"
	"strconv"
	"strings"

	"modmirror/mirror/base/printable"
)

// constantBudget limits the time and memory spent on evaluating one module's constants. Each syntax
// node, each evaluation step and every 32 bytes of text cost one unit.
const constantBudget = 1_000_000

const maxNameHeads = 4 // maximum number of files to read when looking for a package's name

// Exports reads the APIs of a module's packages, so that two versions can be compared. It is not
// safe for concurrent use.
type Exports struct {
	*Module
	ctx    context.Context
	scopes map[string]*scope // keyed by directory; the value is nil if the package is unreadable
	names  map[string]string // package names by directory
	budget int               // remaining budget for evaluating constants; starts at constantBudget
	depth  int               // the current depth of calls to eval
}

// scope holds the declarations of a package that constant expressions can refer to.
type scope struct {
	constants map[string]*constDecl
	types     map[string]string // type definitions; "type Kind int" maps "Kind" to "int"
}

// constDecl is the declaration of one constant. Within a const group, its type and expression may
// be inherited from an earlier line.
type constDecl struct {
	scope *scope
	// imports maps the package names in the constant's file to directories within this module.
	imports   map[string][]string
	typ, expr ast.Expr // typ may be nil
	iota      int
	value     *constValue // the cached value, or nil if it has not been computed yet
}

// Key returns a string that identifies the zip of m, for use as a cache key.
func (m *Module) Key() string { return m.key }

// Exports returns an Exports for m. Once ctx is done, it stops parsing imported packages to
// evaluate constants.
func (m *Module) Exports(ctx context.Context) *Exports {
	return &Exports{
		Module: m,
		ctx:    ctx,
		scopes: map[string]*scope{},
		names:  map[string]string{},
		budget: constantBudget,
	}
}

// API is like [Module.API], but also sets the Shape field of each symbol, and includes the values
// of constants in their declarations.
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
			text = literal.Value // keep the spelling: 0o644 and 'a' are clearer than 420 and 97
		}
		head := strings.TrimSpace("const " + s.Name + " " + v.typ)
		api.Symbols[i].Decl = head + " = " + printable.Clip(text, maxDecl)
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

// DirOf converts an import path to a directory in the module. It returns false if the path is
// outside the module.
func (e *Exports) DirOf(importPath string) (dir string, ok bool) {
	if importPath == e.Version.Path {
		return "", true
	}
	return strings.CutPrefix(importPath, e.Version.Path+"/")
}

// scopeOf returns the scope of the package in dir, parsing the package on first use. It returns nil
// if parsing fails, or is skipped because e.ctx is done.
func (e *Exports) scopeOf(dir string) *scope {
	if s, ok := e.scopes[dir]; ok {
		return s
	}
	if e.ctx.Err() != nil {
		e.budget = 0
		return nil
	}

	defer e.lockIfLarge(dir)()
	e.scopes[dir] = nil
	if p, err := e.parse(dir, defaultGOOS); err == nil {
		e.addScope(p)
	}
	return e.scopes[dir]
}

// addScope records the constants and types of p. It must run before go/doc removes the unexported
// names from p.
func (e *Exports) addScope(p *parsedPackage) {
	if e.scopes[p.Dir] != nil {
		return
	}

	s := &scope{constants: map[string]*constDecl{}, types: map[string]string{}}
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

// ownImports returns the packages of this module that a file imports, as a map from package name to
// directories. Only dot imports can have more than one directory under the same name.
func (e *Exports) ownImports(file *ast.File) map[string][]string {
	imports := map[string][]string{}
	for _, spec := range file.Imports {
		importPath, _ := strconv.Unquote(spec.Path.Value) // a malformed path yields "", which DirOf rejects
		dir, ok := e.DirOf(importPath)
		if !ok || !e.spendOn(spec) {
			continue
		}

		if spec.Name != nil {
			imports[spec.Name.Name] = append(imports[spec.Name.Name], dir)
		} else {
			imports[e.packageName(dir)] = []string{dir}
		}
	}
	return imports
}

// packageName returns the name of the package in dir, such as "redis" for go-redis/v9. If it finds
// no package clause in the first few files, it guesses from the path.
func (e *Exports) packageName(dir string) string {
	if name, ok := e.names[dir]; ok {
		return name
	}

	p := Package{Dir: dir, Path: e.ImportPath(dir)}
	if e.ctx.Err() == nil {
		// Ignore read errors. A damaged zip is reported when the files are compared.
		_, _ = e.summarize(&p, e.goFiles(dir), new(maxNameHeads))
	}

	e.names[dir] = cmp.Or(p.Name, path.Base(p.Path))
	return e.names[dir]
}

// addGroup adds the constants or types of a declaration group to c.scope. The argument c is a
// template in which only the scope and the file's imports are set.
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
				c.typ = spec.Type
				values = spec.Values
			}
			for j, name := range spec.Names[:min(len(spec.Names), len(values))] {
				c.expr = values[j]
				c.iota = i
				c.scope.constants[name.Name] = new(c)
			}
		}
	}
}

// spend charges the budget for one step that processes the given number of bytes. It reports
// whether any budget remains.
func (e *Exports) spend(bytes int) bool {
	e.budget -= 1 + bytes/32
	return e.budget > 0
}

// spendOn charges the budget for a syntax tree and its source text. It reports whether any budget
// remains.
func (e *Exports) spendOn(node ast.Node) bool {
	for range ast.Preorder(node) {
		e.budget--
	}
	return e.spend(max(int(node.End()-node.Pos()), 0))
}
