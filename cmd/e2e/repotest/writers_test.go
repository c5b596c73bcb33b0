//go:build long

package repotest

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// Only the gate and backups write blobs: no other package begins a draft of the store.
func TestOnlyTheGateWritesBlobs(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	const store = "modmirror/mirror/store"
	const rig = "modmirror/mirror/mirrortest/rig" // plants blobs for tests, and is not in the product
	may := []string{store, "modmirror/mirror/store/gate", "modmirror/replicate/backup"}
	list := exec.CommandContext(t.Context(), "go", "list", "-export", "-deps", "-json=ImportPath,Dir,Export,GoFiles,Deps", "modmirror/...")
	list.Env = append(os.Environ(), "CGO_ENABLED=0")
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	type pkg struct {
		ImportPath, Dir, Export string
		GoFiles, Deps           []string
	}
	var all []pkg
	exports := map[string]string{}
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
		if slices.Contains(p.Deps, store) && p.ImportPath != rig {
			all = append(all, p)
		}
	}
	files := token.NewFileSet()
	imports := importer.ForCompiler(files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	writers := map[string]bool{}
	for _, p := range all {
		var syntax []*ast.File
		for _, name := range p.GoFiles {
			f, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			syntax = append(syntax, f)
		}
		info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
		if _, err := (&types.Config{Importer: imports}).Check(p.ImportPath, files, syntax, info); err != nil {
			t.Fatal(err)
		}
		for id, o := range info.Uses {
			if o.Pkg() == nil || o.Pkg().Path() != store || !slices.Contains([]string{"Create", "Hold"}, o.Name()) {
				continue
			}
			writers[p.ImportPath] = true
			if !slices.Contains(may, p.ImportPath) {
				t.Errorf("%v: %s begins a draft of the store; blobs must pass package gate", files.Position(id.Pos()), p.ImportPath)
			}
		}
	}
	if len(writers) < 2 {
		t.Errorf("%d packages write blobs: the methods that begin a draft have other names", len(writers))
	}
}
