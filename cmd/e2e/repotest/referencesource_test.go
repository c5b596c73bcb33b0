//go:build long

package repotest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// source has the facts that a running node does not tell: its limits, and the problems that it
// could have. They come from the type checker, so a declaration may move within its package.
type source struct {
	t        *testing.T
	files    *token.FileSet
	importer types.Importer
	packages []*sourcePackage // of this module
}

type sourcePackage struct {
	ImportPath, Name, Dir, Export string // from go list
	GoFiles                       []string

	syntax []*ast.File // nil until the package is checked
	info   types.Info
}

func loadSource(t *testing.T) *source {
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-export",
		"-json=ImportPath,Name,Dir,Export,GoFiles", "modmirror/cmd/internal/server")
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}

	s := &source{t: t, files: token.NewFileSet()}
	exports := map[string]string{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		p := new(sourcePackage)
		if err := d.Decode(p); err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
		if strings.HasPrefix(p.ImportPath, "modmirror/") {
			s.packages = append(s.packages, p)
		}
	}

	s.importer = importer.ForCompiler(s.files, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exports[path])
	})
	return s
}

// check parses and type-checks p at its first use.
func (s *source) check(p *sourcePackage) {
	if p.syntax != nil {
		return
	}

	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(s.files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			s.t.Fatal(err)
		}
		p.syntax = append(p.syntax, file)
	}

	p.info = types.Info{
		Types: map[ast.Expr]types.TypeAndValue{},
		Defs:  map[*ast.Ident]types.Object{},
		Uses:  map[*ast.Ident]types.Object{},
	}
	if _, err := (&types.Config{Importer: s.importer}).Check(p.ImportPath, s.files, p.syntax, &p.info); err != nil {
		s.t.Fatal(err)
	}
}

// value returns a constant, such as "artifact.MaxZip". It can also be the constant value of a field
// in a literal: "server.IdleTimeout", or "pages.alone.Lines" for that in the variable alone.
func (s *source) value(name string) int64 {
	path := strings.Split(name, ".")
	var found []int64
	for _, p := range s.packages {
		if p.Name != path[0] {
			continue
		}
		s.check(p)
		for _, file := range p.syntax {
			found = append(found, p.valuesIn(file, path[1:])...)
		}
	}

	found = slices.Compact(found)
	if len(found) != 1 {
		s.t.Errorf("%s has the values %v, want one; if it is renamed or gone, edit %s", name, found, referenceDir)
		return 0
	}
	return found[0]
}

// valuesIn returns the whole numbers below root to which a path of names leads.
func (p *sourcePackage) valuesIn(root ast.Node, path []string) (found []int64) {
	follow := func(name ast.Expr, value constant.Value, inner ast.Node) {
		if id, ok := name.(*ast.Ident); !ok || id.Name != path[0] {
			return
		}
		if len(path) > 1 {
			found = append(found, p.valuesIn(inner, path[1:])...)
		} else if n, ok := constant.Int64Val(constant.ToInt(value)); ok {
			found = append(found, n)
		}
	}

	for node := range ast.Preorder(root) {
		switch node := node.(type) {
		case *ast.KeyValueExpr:
			follow(node.Key, p.info.Types[node.Value].Value, node.Value)
		case *ast.ValueSpec:
			for _, name := range node.Names {
				var value constant.Value
				if c, ok := p.info.Defs[name].(*types.Const); ok {
					value = c.Val()
				}
				follow(name, value, node)
			}
		}
	}
	return found
}

// formatted returns a function for templates that writes the value of a name.
func (s *source) formatted(format func(int64) string) func(string) string {
	return func(name string) string { return format(s.value(name)) }
}

func countText(n int64) string {
	if n < 1000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%s,%03d", countText(n/1000), n%1000)
}

func sizeText(n int64) string {
	units := []string{"bytes", "KiB", "MiB", "GiB"}
	for len(units) > 1 && n%1024 == 0 {
		n, units = n/1024, units[1:]
	}
	return countText(n) + " " + units[0]
}

func timeText(n int64) string {
	d := time.Duration(n)
	switch {
	case d%time.Hour == 0:
		return fmt.Sprint(d.Hours(), " h")
	case d%time.Minute == 0:
		return fmt.Sprint(d.Minutes(), " min")
	}
	return fmt.Sprint(d.Seconds(), " s")
}
