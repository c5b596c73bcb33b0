package browse

import (
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// sample has each kind of declaration, comment and file.
var sample = map[string]string{
	"m.go": `// Package m talks to a [Client] through [Client.Do], [io.Reader] and [lib.Thing].
//
// # Getting started
//
// See https://example.com/a?b=1&c=2 and the [manual]:
//
//	m.New()
//
// Steps:
//  1. first
//  2. second
//
// [manual]: https://example.com/manual
package m

import (
	"io"

	"example.com/go-lib/v2"
)

// The levels.
const (
	Low Level = iota
	High
	hidden
)

const Max, min = 9, 1

var ErrGone, Default = io.EOF, New()

// Level is a level, as in [Client.Level], [Doer.Do] and [List.Push], but not in [inner].
type Level int

type Client struct {
	io.Closer
	inner
	// Level is a field with the name of a type.
	Level Level
	Thing lib.Thing
	secret int
}

type inner struct{ innermost }

func (inner) Promoted() {}

func Inner() inner { return inner{} }

func New() *Client { return nil }

// Do does it.
//
// Deprecated: Use [New].
func (c *Client) Do() {
	// BUG(dev): It does nothing.
}

type List[Level any] struct{ First Level }

func (l *List[Level]) Push(v Level) {}

type Doer interface {
	Do()
	io.Closer
	private()
}

type Alias = Client

type innermost int

func (innermost) Deep() {}
`,
	"m_linux.go":   "package m\n\nfunc OnLinux() {}\n",
	"m_windows.go": "package m\n\nfunc OnWindows() {}\n",
	"cgo.go":       "package m\n\n// #include <stdio.h>\nimport \"C\"\n\nfunc WithC() {}\n",
	"nocgo.go":     "//go:build !cgo\n\npackage m\n\nfunc WithoutC() {}\n",
	"gen.go":       "//go:build ignore\n\npackage main\n\nfunc Generate() {}\n",
	"_old.go":      "package m\n\nfunc Old() {}\n",
	"m_test.go": `package m_test

import "fmt"

func Example() {}

// It greets.
func ExampleClient_Do_twice() {
	fmt.Println("<hello>")
	// Output: <hello>
}

func ExampleNew() {
	undefined() // a remark
	// Output: new
}

func ExampleList_Push() {}

func TestNothing() {}
`,
}

func TestSameNamesAsGoDoc(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range sample {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if compareWithGoDoc(t, open(t, sample), "", dir) == 0 {
		t.Error("go doc has no names")
	}
}

var nameAnchor = regexp.MustCompile(` id="(\p{Lu}[^"]*)"`)

// compareWithGoDoc compares the anchors of a page with the names that "go doc -all" prints for the
// unpacked package. It returns the number of these.
func compareWithGoDoc(t *testing.T, m *Module, dir, unpacked string) int {
	d, err := m.Docs(dir, "")
	if err != nil {
		t.Errorf("%s: %v", m.ImportPath(dir), err)
		return 0
	}
	if d.Problems != nil {
		t.Errorf("%s: %q", d.Path, d.Problems)
	}

	// Pages enable no experiments, not even those that a Go release enables by default.
	cmd := exec.CommandContext(t.Context(), "go", "doc", "-all", ".")
	cmd.Dir = copyAsModule(t, unpacked)
	cmd.Env = append(os.Environ(), "GOPROXY=off", "GOWORK=off", "GOTOOLCHAIN=local", "GOFLAGS=", "GOEXPERIMENT=none",
		"CGO_ENABLED=1", "GOOS="+d.Platform.GOOS, "GOARCH="+d.Platform.GOARCH)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%s: go doc: %v: %s", d.Path, err, out)
	}
	var got []string
	for _, match := range nameAnchor.FindAllStringSubmatch(string(d.Body), -1) {
		got = append(got, match[1])
	}
	slices.Sort(got)
	want := namesIn(t, string(out))
	if !slices.Equal(got, want) {
		t.Errorf("%s: only the page has %q, only go doc has %q", d.Path, without(got, want), without(want, got))
	}
	return len(want)
}

// copyAsModule copies a package's Go files, except tests, into a new module. That has no
// requirements, so go doc downloads nothing.
func copyAsModule(t *testing.T, pkg string) (dir string) {
	entries, err := os.ReadDir(pkg)
	if err != nil {
		t.Fatal(err)
	}

	files := map[string][]byte{"go.mod": []byte("module subject\n")}
	for _, e := range entries {
		if e.IsDir() || filepath.Ext(e.Name()) != ".go" || strings.HasSuffix(e.Name(), "_test.go") {
			continue
		}
		if files[e.Name()], err = os.ReadFile(filepath.Join(pkg, e.Name())); err != nil {
			t.Fatal(err)
		}
	}

	dir = t.TempDir()
	for name, data := range files {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func without(list, others []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(others, s) })
}

var (
	firstSection = regexp.MustCompile(`(?m)^(CONSTANTS|VARIABLES|FUNCTIONS|TYPES)$`)
	declStart    = regexp.MustCompile(`(?m)^(const|var|func|type) `)
)

// namesIn returns the sorted exported names in the output of "go doc -all".
func namesIn(t *testing.T, out string) (names []string) {
	add := func(prefix string, ids ...*ast.Ident) {
		for _, id := range ids {
			if id != nil && id.IsExported() && (prefix == "" || token.IsExported(prefix)) {
				names = append(names, prefix+id.Name)
			}
		}
	}
	sections := firstSection.Split(out, 2) // the package comment is not indented
	if len(sections) < 2 {
		return nil
	}
	out = sections[1]
	for at := declStart.FindStringIndex(out); at != nil; at = declStart.FindStringIndex(out) {
		var src string
		src, out = cutDecl(out[at[0]:])
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p\n"+src, 0)
		if err != nil {
			t.Errorf("go doc printed %.200q: %v", src, err)
			continue
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if n.Recv == nil {
					add("", n.Name)
				} else {
					add(embeddedName(&ast.Field{Type: n.Recv.List[0].Type}).Name+".", n.Name)
				}
			case *ast.ValueSpec:
				add("", n.Names...)
			case *ast.TypeSpec:
				add("", n.Name)
				for _, f := range members(n) {
					add(n.Name.Name+".", f.Names...)
					if _, isStruct := n.Type.(*ast.StructType); isStruct {
						add(n.Name.Name+".", embeddedName(f))
					}
				}
			default:
				return true
			}
			return false
		})
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// cutDecl splits text after the declaration that it starts with.
func cutDecl(text string) (decl, rest string) {
	var s scanner.Scanner
	file := token.NewFileSet().AddFile("", -1, len(text))
	s.Init(file, []byte(text), nil, 0)
	for depth := 0; ; {
		pos, tok, _ := s.Scan()
		if depth += depthChange(tok); depth == 0 && tok == token.SEMICOLON || tok == token.EOF {
			return text[:file.Offset(pos)], strings.TrimPrefix(text[file.Offset(pos):], "\n")
		}
	}
}
