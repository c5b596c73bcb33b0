//go:build bench && linux

package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/sumdb/sumdbtest"
)

func fetchBody(ctx context.Context, url string) (body []byte, status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, 0, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	return body, resp.StatusCode, err
}

// openCorpus writes the corpus: static files for each version in the module graph of the project, and
// for a checksum database that has these versions. Each binary then stores them.
func (b *bench) openCorpus(t *testing.T) {
	if b.tree != "" {
		return
	}
	b.project, b.tree, b.stocked = b.openProject(t), filepath.Join(b.work, "tree"), b.stockOf(0)

	db := sumdbtest.NewRepeatable(database)
	b.project.addRecords(t, db)
	b.project.copyFiles(t, b.tree)
	writeDatabase(t, db, b.tree)

	origin := httptest.NewServer(http.FileServer(http.Dir(b.tree)))
	defer origin.Close()
	for i, bin := range b.binaries {
		if err := b.stock(bin, b.stockOf(i), origin.URL); err != nil {
			t.Fatal(err)
		}
	}
}

// stockOf returns the data directory in which the i-th binary has stored the corpus.
func (b *bench) stockOf(i int) string { return filepath.Join(b.work, fmt.Sprint("stocked", i)) }

func (b *bench) stock(bin, data, origin string) error {
	paths, err := b.paths("", "")
	if err != nil {
		return err
	}
	paths = slices.DeleteFunc(paths, func(p string) bool { return strings.Contains(p, "/tile/") }) // a lookup stores them

	s, err := b.startBinary(bin, data, origin)
	if err != nil {
		return err
	}
	return errors.Join(getAll(b.ctx, s.url, paths), s.stop())
}

// copyFiles copies the files that a GOPROXY serves to tree.
func (p project) copyFiles(t *testing.T, tree string) {
	report(t, fs.WalkDir(os.DirFS(p.files), ".", func(name string, _ fs.DirEntry, err error) error {
		if _, parseErr := artifact.ParseRequest("/" + name); parseErr == nil {
			writeFiles(t, filepath.Join(tree, path.Dir(name)),
				map[string]string{path.Base(name): harness.ReadFile(t, filepath.Join(p.files, name))})
		}
		return err
	}))
}

// writeDatabase writes the responses of a checksum database below tree.
func writeDatabase(t *testing.T, db *sumdbtest.Database, tree string) {
	names := []string{"supported", "latest"}
	for _, m := range db.Versions() {
		escaped, err := module.EscapePath(m.Path)
		report(t, err)
		names = append(names, "lookup/"+escaped+"@"+m.Version)
	}
	for _, tile := range tlog.NewTiles(8, 0, db.Size()) {
		names = append(names, tile.Path())
	}

	for _, name := range names {
		data, err := db.Get(t.Context(), "/"+name, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		writeFiles(t, filepath.Join(tree, "sumdb", db.Name(), path.Dir(name)), map[string]string{path.Base(name): string(data)})
	}
}

// getAll requests all paths, a few at a time. Each request must succeed.
func getAll(ctx context.Context, base string, paths []string) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(8)
	for _, p := range paths {
		g.Go(func() error {
			body, status, err := fetchBody(ctx, base+p)
			if err == nil && status != http.StatusOK {
				err = fmt.Errorf("%s: status %d: %s", p, status, bytes.TrimSpace(body[:min(len(body), 300)]))
			}
			return err
		})
	}
	return g.Wait()
}

// paths returns the request paths of the corpus files below dir that end in suffix.
func (b *bench) paths(dir, suffix string) ([]string, error) {
	var out []string
	err := filepath.WalkDir(filepath.Join(b.tree, filepath.FromSlash(dir)), func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || !strings.HasSuffix(name, suffix) || strings.HasPrefix(d.Name(), ".") {
			return err
		}
		rel, err := filepath.Rel(b.tree, name)
		u := url.URL{Path: "/" + filepath.ToSlash(rel)}
		out = append(out, strings.ReplaceAll(u.EscapedPath(), "!", "%21"))
		return err
	})
	return out, err
}

// nearest returns the path of the zip in the tree whose size is nearest to size, and its size in bytes.
func (b *bench) nearest(size int64) (p string, n int64, err error) {
	zips, err := b.paths("", ".zip")
	if err != nil {
		return "", 0, err
	}
	for _, z := range zips {
		name, err := url.PathUnescape(z)
		if err != nil {
			return "", 0, err
		}
		st, err := os.Stat(filepath.Join(b.tree, filepath.FromSlash(name)))
		if err != nil {
			return "", 0, err
		}
		if p == "" || abs(st.Size()-size) < abs(n-size) {
			p, n = z, st.Size()
		}
	}
	return p, n, nil
}

func abs(n int64) int64 { return max(n, -n) }

// listFile writes paths into a file for wrk.
func (b *bench) listFile(name string, paths []string) (string, error) {
	if len(paths) == 0 {
		return "", fmt.Errorf("the corpus has nothing for %s", name)
	}
	file := filepath.Join(b.work, "paths-"+name)
	return file, os.WriteFile(file, []byte(strings.Join(paths, "\n")+"\n"), 0o600)
}
