//go:build bench && linux

package bench

import (
	"cmp"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/mirrortest"
	"modmirror/sumdb/sumdbtest"
)

// defaultRoots lead to about 60 modules.
const defaultRoots = "github.com/spf13/cobra@v1.10.2,github.com/spf13/viper@v1.21.0,go.uber.org/zap@v1.27.0," +
	"github.com/labstack/echo/v4@v4.13.3,github.com/jackc/pgx/v5@v5.7.2,github.com/redis/go-redis/v9@v9.7.0"

// project is a program with real dependencies.
type project struct {
	source       string
	directMod    string // a go.mod with only the direct requirements
	goMod, goSum string // as go mod tidy leaves them
	files        string // directory with every version of the module graph, laid out as a GOPROXY
}

// openProject returns a program that imports defaultRoots, or the PACKAGE@VERSION roots in BENCH_ROOTS.
// Each is the root package of its module. On the first run, the go command downloads the graph from
// its own GOPROXY.
func (b *bench) openProject(t *testing.T) project {
	roots := strings.Split(cmp.Or(os.Getenv("BENCH_ROOTS"), defaultRoots), ",")
	dir := filepath.Join(b.dir, "projects", artifact.RefOf(fmt.Append(nil, roots)).Digest.String())
	cache := filepath.Join(b.dir, "projects", "modcache")
	p := project{source: "package app\n", directMod: emptyMod, files: filepath.Join(cache, "cache", "download")}
	for _, root := range roots {
		path, version, _ := strings.Cut(root, "@")
		p.source += fmt.Sprintf("import _ %q\n", path)
		p.directMod += fmt.Sprintf("require %s %s\n", path, version)
	}

	run := func(dir string, args ...string) string {
		cmd := exec.CommandContext(b.ctx, "go", args...)
		cmd.Dir, cmd.Stderr = dir, os.Stderr
		cmd.Env = append(os.Environ(), "GOMODCACHE="+cache, "GOFLAGS=-modcacherw")
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("go %s: %v", args, err)
		}
		return string(out)
	}

	if _, err := os.Stat(filepath.Join(dir, "done")); err != nil {
		writeFiles(t, dir, map[string]string{"app.go": p.source, "go.mod": p.directMod})
		run(dir, "mod", "tidy")

		// Versions that no command downloads are needed too, or a wasted prefetch would cost nothing.
		versions := slices.DeleteFunc(strings.Fields(run(dir, "mod", "graph")), func(v string) bool {
			return !strings.Contains(v, "@v")
		})
		slices.Sort(versions)
		run(t.TempDir(), append([]string{"mod", "download"}, slices.Compact(versions)...)...)
		writeFiles(t, dir, map[string]string{"done": ""})
	}

	p.goMod = harness.ReadFile(t, filepath.Join(dir, "go.mod"))
	p.goSum = harness.ReadFile(t, filepath.Join(dir, "go.sum"))
	return p
}

// addRecords adds all versions to db.
func (p project) addRecords(t *testing.T, db *sumdbtest.Database) {
	report(t, fs.WalkDir(os.DirFS(p.files), ".", func(name string, _ fs.DirEntry, err error) error {
		if req, parseErr := artifact.ParseRequest("/" + name); parseErr == nil && req.Kind == artifact.Mod {
			name = filepath.Join(p.files, name)
			zipSum, _ := os.ReadFile(strings.TrimSuffix(name, "mod") + "ziphash") // absent without a zip
			modSum := mirrortest.ModSum([]byte(harness.ReadFile(t, name)))
			db.Add(req.Module, cmp.Or(string(zipSum), sumdbtest.Sum(name)), modSum)
			db.Grow(500) // in the real database, two versions of a graph rarely share a tile
		}
		return err
	}))

	db.Grow(1 << 16) // most records that a build needs are older than a few days
}

const emptyMod = "module app\ngo 1.26\n"

func writeFiles(t *testing.T, dir string, files map[string]string) {
	report(t, os.MkdirAll(dir, 0o755))
	for name, text := range files {
		report(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
}

// origin is a distant upstream with real modules, generated ones, and a checksum database.
type origin struct {
	files     string
	generated *mirrortest.Upstream
	db        *sumdbtest.Database
}

// newOrigin serves the modules of p. Its checksum database grows until the test ends.
func newOrigin(t *testing.T, p project) *origin {
	o := &origin{files: p.files, generated: mirrortest.New(), db: sumdbtest.New(harness.DatabaseName)}
	o.generated.Mount("/sumdb/"+harness.DatabaseName, o.db)
	p.addRecords(t, o.db)

	var growing sync.WaitGroup
	growing.Go(func() {
		for task.Sleep(t.Context(), 100*time.Millisecond) {
			o.db.Grow(1)
		}
	})
	t.Cleanup(growing.Wait)
	return o
}

// handler serves the origin to a client that is roundTrip away.
func (o *origin) handler(roundTrip time.Duration) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		task.Sleep(r.Context(), roundTrip)
		if o.size(r.URL.Path) > 0 {
			http.ServeFile(w, r, filepath.Join(o.files, r.URL.Path))
			return
		}
		o.generated.ServeHTTP(w, r)
	})
}

// size returns the size of the real module file at a URL path, or 0.
func (o *origin) size(path string) float64 { return fileSize(o.files, path) }

func fileSize(tree, path string) float64 {
	info, err := fs.Stat(os.DirFS(tree), strings.TrimPrefix(path, "/"))
	if err != nil {
		return 0
	}
	return float64(info.Size())
}

// release publishes a small module on host, and returns it as PATH@VERSION.
func (o *origin) release(host string) string {
	m := o.generated.Add(harness.CompanyArchive(fmt.Sprintf("%s/new%d", host, len(o.generated.Versions()))))
	if host != harness.CompanyHost {
		zipSum, modSum := o.generated.Sums(m)
		o.db.Add(m, zipSum, modSum)
	}
	return m.String()
}
