//go:build long

package repotest

import (
	"go/ast"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

// Every exported function, method, type and variable has a user. staticcheck checks that only for
// unexported names.
func TestNoDeadCode(t *testing.T) {
	if testing.Short() {
		t.Skip("checks the types of all packages")
	}
	for _, name := range deadNames(t, sourceDir) {
		t.Errorf("%s is not used; delete it", name)
	}
}

func TestDeadCodeIsFound(t *testing.T) {
	root := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":    "module m\n",
		"page.html": "{{.InTemplate}}",
		"m_test.go": "package m\nvar _ = InTest // and not Dead\n",
		"m.go": `package m
			type T struct{}
			type U struct{}
			func Dead() { T{}.Run() }
			func InTest() {}
			func (T) Run() {}
			func (U) Run() {}
			func (T) InTemplate() {}
			func (T) Close() {}
			var _ interface{ Close() } = T{}`,
	} {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	want := []string{"func (m.U).Run()", "func m.Dead()"}
	if got := deadNames(t, root); !slices.Equal(got, want) {
		t.Errorf("dead names = %q, want %q", got, want)
	}
}

// deadNames returns the exported declarations below root that no code, test or template uses.
func deadNames(t *testing.T, root string) (dead []string) {
	t.Helper()
	all, err := packages.Load(&packages.Config{Dir: root, Mode: packages.LoadSyntax}, "./...")
	if err != nil || packages.PrintErrors(all) > 0 {
		t.Fatalf("the packages do not compile: %v", err)
	}

	// The instances of a generic declaration are separate objects with the same position.
	used := map[token.Pos]bool{}
	for _, p := range all {
		for _, object := range p.TypesInfo.Uses {
			used[object.Pos()] = true
		}
	}
	mentioned, inInterface := namesInTestsAndTemplates(t, root), interfaceMethods(all)

	for _, p := range all {
		for name, object := range p.TypesInfo.Defs {
			if !name.IsExported() || object == nil || used[object.Pos()] || mentioned[name.Name] {
				continue
			}
			if needsDirectUse(object, inInterface) {
				dead = append(dead, object.String())
			}
		}
	}
	slices.Sort(dead)
	return dead
}

// needsDirectUse reports whether object is dead unless some code names it.
func needsDirectUse(object types.Object, inInterface map[string]bool) bool {
	switch object := object.(type) {
	case *types.Func:
		return object.Signature().Recv() == nil || !inInterface[object.Name()]
	case *types.Const:
		return object.Val().String() != "0" // may name the zero value of its type
	}
	return object.Parent() == object.Pkg().Scope() // an encoder may read a field
}

// interfaceMethods returns the methods of the interfaces that the packages declare or import.
func interfaceMethods(all []*packages.Package) map[string]bool {
	// The standard library looks for these without an exported interface.
	names := map[string]bool{"Unwrap": true, "Is": true, "As": true, "CloseIdleConnections": true}
	add := func(t types.Type) {
		if t, ok := t.Underlying().(*types.Interface); ok {
			for method := range t.Methods() {
				names[method.Name()] = true
			}
		}
	}

	for _, p := range all {
		for expr, value := range p.TypesInfo.Types {
			if _, ok := expr.(*ast.InterfaceType); ok {
				add(value.Type)
			}
		}
		for _, imported := range p.Types.Imports() {
			for _, name := range imported.Scope().Names() {
				add(imported.Scope().Lookup(name).Type())
			}
		}
	}
	return names
}

// namesInTestsAndTemplates returns the capitalised words outside of comments. Tests are read as
// text, because their build tags and modules would each need another compilation.
func namesInTestsAndTemplates(t *testing.T, root string) map[string]bool {
	t.Helper()
	names := map[string]bool{}
	commentOrName := regexp.MustCompile(`// .*|\b[A-Z]\w*`)

	err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		isTemplate := filepath.Ext(path) == ".html" || filepath.Ext(path) == ".tmpl"
		if err != nil || !isTemplate && !strings.HasSuffix(path, "_test.go") {
			return err
		}

		text, err := os.ReadFile(path)
		for _, name := range commentOrName.FindAllString(string(text), -1) {
			names[name] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}
