package browse

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

var testVersion = module.Version{Path: "example.com/m", Version: "v1.0.0"}

// zipOf returns a zip of testVersion.
func zipOf(files map[string]string) ([]byte, artifact.Ref) {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for name, text := range files {
		w, _ := z.Create(testVersion.String() + "/" + name) // a buffer does not fail
		_, _ = w.Write([]byte(text))
	}
	_ = z.Close()
	return b.Bytes(), artifact.Ref{Digest: sha256.Sum256(b.Bytes()), Size: int64(b.Len())}
}

func open(t testing.TB, files map[string]string) *Module {
	t.Helper()
	data, ref := zipOf(files)
	m, err := NewLibrary(64<<20).Open(testVersion, ref, bytes.NewReader(data), nil)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestFiles(t *testing.T) {
	t.Parallel()
	m := open(t, map[string]string{"a.txt": "1", "a/b": "22", "a/c/d": "333", "a0": "", "z/z": "4444"})
	want := []Entry{{"a", true, 5}, {"z", true, 4}, {"a.txt", false, 1}, {"a0", false, 0}}
	if got := m.List(""); !slices.Equal(got, want) {
		t.Errorf(`List("") = %v, want %v`, got, want)
	}
	if got, want := m.List("a"), []Entry{{"c", true, 3}, {"b", false, 2}}; !slices.Equal(got, want) {
		t.Errorf(`List("a") = %v, want %v`, got, want)
	}
	if got, err := m.ReadFile("a/c/d", 3); string(got) != "333" || err != nil {
		t.Errorf("ReadFile = %q, %v", got, err)
	}
	if _, err := m.ReadFile("a/c/d", 2); !errors.Is(err, ErrTooLarge) {
		t.Errorf("ReadFile above the limit: %v", err)
	}
	if _, err := m.ReadFile("a", 9); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("ReadFile of a directory: %v", err)
	}
}

func TestPackages(t *testing.T) {
	t.Parallel()
	m := open(t, map[string]string{
		"a.go": "package m", "z.go": "// Package m is small. It has more.\npackage m",
		"gen.go":        "//go:build ignore\n\n// Gen generates.\npackage main",
		"cmd/x/main.go": "// X runs.\npackage main", "tool/gen.go": "//go:build ignore\n\npackage main",
		"testdata/t.go": "package t", "_old/o.go": "package o", "only/o_test.go": "package only",
	})
	want := []Package{{"", "example.com/m", "m", "Package m is small."}, {"cmd/x", "example.com/m/cmd/x", "main", "X runs."}}
	if got, err := m.Packages(""); !slices.Equal(got, want) || err != nil {
		t.Errorf("Packages = %v, %v, want %v", got, err, want)
	}
}

func TestAPI(t *testing.T) {
	t.Parallel()
	m := open(t, map[string]string{"w_windows.go": "package m\nimport \"os/exec\"\nfunc W() {}", "m.go": `package m
import ("io"; "C")
const (
	A Kind = iota // first
	B
	c
)
type Kind int
var Table = []int{` + strings.Repeat("1,\n", 5000) + `}
// T has a comment.
type T[E any] struct {
	io.Reader
	// F has a comment.
	F, g E
}
// Do has a comment.
func (t *T[E]) Do(
	n int, // a comment
) struct{ X int } { return struct{ X int }{} }
type I interface { io.Closer; M() error }
`})
	got, err := m.ExportedNames("")
	if err != nil {
		t.Fatal(err)
	}
	if want := strings.Fields("A B I I.M Kind T T.Do T.F T.Reader Table"); !slices.Equal(got, want) {
		t.Errorf("ExportedNames = %q, want %q", got, want)
	}
	if got, ok, err := m.Imports(""); !slices.Equal(got, []string{"C", "io", "os/exec"}) || !ok || err != nil {
		t.Errorf("Imports = %q, %v, %v", got, ok, err)
	}
}

func TestDirectoryIsBounded(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	files, long := map[string]string{}, strings.Repeat("x", maxFileName-10)
	for i := range maxDirectory / len(long) {
		files[fmt.Sprint(i, long)] = ""
	}
	data, ref := zipOf(files)
	if _, err := NewLibrary(1<<20).Open(testVersion, ref, bytes.NewReader(data), nil); !errors.Is(err, ErrDirectory) {
		t.Errorf("Open = %v, want ErrDirectory", err)
	}
}
