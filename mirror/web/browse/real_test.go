//go:build real

package browse

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// TestRealGraphs compares every package of three module graphs with "go doc -all". It downloads the
// modules with the go command's own settings.
func TestRealGraphs(t *testing.T) {
	graphs := map[string]string{"modmirror": "../../.."}
	for _, root := range []string{"github.com/jackc/pgx/v5@v5.7.2", "github.com/charmbracelet/bubbletea@v1.3.4"} {
		graphs[root] = download(t, t.TempDir(), root)[0].Dir
	}
	for name, dir := range graphs {
		t.Run(name, func(t *testing.T) {
			work := t.TempDir() // the go command may add to go.sum
			for _, file := range []string{"go.mod", "go.sum"} {
				data, err := os.ReadFile(filepath.Join(dir, file))
				if err == nil {
					err = os.WriteFile(filepath.Join(work, file), data, 0o644)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			modules, packages, names := download(t, work), 0, 0
			if name != "modmirror" {
				modules = append(modules, download(t, work, name)...)
			}
			for _, d := range modules {
				data, err := os.ReadFile(d.Zip)
				if err != nil {
					t.Fatal(err)
				}
				m, err := NewLibrary(8<<20).Open(module.Version{Path: d.Path, Version: d.Version}, artifact.RefOf(data), bytes.NewReader(data), nil)
				if err != nil {
					t.Fatal(err)
				}
				list, err := m.Packages("")
				if err != nil {
					t.Fatal(err)
				}
				for _, p := range list {
					packages++
					names += compareWithGoDoc(t, m, p.Dir, filepath.Join(d.Dir, p.Dir))
				}
			}
			t.Logf("%d modules, %d packages, %d names", len(modules), packages, names)
		})
	}
}

type downloaded struct{ Path, Version, Zip, Dir string }

// download runs "go mod download" in dir.
func download(t *testing.T, dir string, args ...string) (list []downloaded) {
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"mod", "download", "-json"}, args...)...)
	cmd.Dir = dir
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go mod download %q: %v\n%s", args, err, out)
	}
	for in := json.NewDecoder(bytes.NewReader(out)); in.More(); {
		var d downloaded
		if err := in.Decode(&d); err != nil {
			t.Fatal(err)
		}
		list = append(list, d)
	}
	return list
}
