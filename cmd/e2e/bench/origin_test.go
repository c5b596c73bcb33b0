//go:build bench && linux

package bench

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
)

// ownVersions is how many public and how many private versions an ownOrigin has.
const ownVersions = 1024

// ownOrigin is nginx with made-up modules and their public checksum database.
type ownOrigin struct {
	*bench
	nginx           *server
	flags           []string // flags for a mirror that uses this origin
	public, private []module.Version
}

func (b *bench) newOwnOrigin(t *testing.T) *ownOrigin {
	s, o, tree := harness.NewCompany(t, 0), &ownOrigin{bench: b}, filepath.Join(b.work, "own-tree")
	paths := []string{"supported", "latest"}
	for i := range ownVersions {
		o.public, o.private = append(o.public, s.AddPublic(fmt.Sprint("m", i))), append(o.private, s.AddPrivate(fmt.Sprint("m", i)))
		paths = append(paths, "lookup/"+o.public[i].String())
	}
	for _, tile := range tlog.NewTiles(8, 0, s.DB.Size()) {
		paths = append(paths, tile.Path())
	}
	for _, path := range paths {
		name := filepath.Join(tree, "sumdb", harness.DatabaseName, path)
		data, err := s.DB.Get(b.ctx, "/"+path, 1<<20)
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, data, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	report(t, errors.Join(s.Upstream.WriteTree(tree), s.Vault.WriteTree(tree)))
	o.nginx = b.ownStatic(t, "own-origin", tree)
	o.flags = []string{"--upstream", o.nginx.url, "--sumdb", s.DB.Key(),
		"--config", s.Write("modmirror.yaml", fmt.Sprintf("private: [{match: %s, upstream: %q, read: anyone}]", harness.CompanyHost, o.nginx.url))}
	return o
}

func (b *bench) ownStatic(t *testing.T, name, tree string) *server {
	s, err := startNginx(b.ctx, "static", filepath.Join(b.work, name), tree, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, s.stop()) })
	return s
}

// ownTurns returns 0 for the baseline and 1 for the measured case, in an order that changes with each round.
func ownTurns(rounds int) (turns []int) {
	for round := range rounds {
		turns = append(turns, round%2, 1-round%2)
	}
	return turns
}

// ask gets all paths on a number of connections, and returns the milliseconds for each path.
func (o *ownOrigin) ask(t *testing.T, s *server, connections int, paths []string) float64 {
	p := &harness.Process{URL: s.url, Client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: connections}}}
	defer p.Client.CloseIdleConnections()
	g, ctx := errgroup.WithContext(o.ctx)
	g.SetLimit(connections)
	begin := time.Now()
	for _, path := range paths {
		g.Go(func() error {
			resp, body, err := harness.CompanyGet(ctx, p, path)
			if err == nil && !isOK(resp.StatusCode) {
				err = fmt.Errorf("%s: %s: %s", path, resp.Status, body)
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	return time.Since(begin).Seconds() * 1e3 / float64(len(paths))
}
