//go:build bench && linux

package bench

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/sumdb/own"
)

// ownVersions is how many public and how many private versions a round publishes. They are tiny, which is the worst case for the own log.
const ownVersions = 1024

// ownSumDB measures what the own checksum database costs.
func (b *bench) ownSumDB(t *testing.T) {
	o := b.newOwnOrigin(t)
	t.Run("public", func(t *testing.T) { o.publish(t, "public", o.public) })
	t.Run("private", func(t *testing.T) { o.publish(t, "private", o.private) })
	t.Run("read", o.read)
	t.Run("first", o.firstLookup)
	t.Run("download", b.ownDownload)
}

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

// withEmptyMirror calls measure with a new mirror. If signed is set, the mirror has a new key, and gosumdb is its verifier.
func (b *bench) withEmptyMirror(t *testing.T, signed bool, flags []string, measure func(s *server, gosumdb string)) {
	dir, err := os.MkdirTemp(b.work, "own-")
	if err != nil {
		t.Fatal(err)
	}
	flags, gosumdb := slices.Concat(flags, []string{"--data-dir", filepath.Join(dir, "data"), "--log-level", "warn", "--drain-delay", "0s"}), database
	if signed {
		key, err := own.CreateKey(harness.CompanyName, filepath.Join(dir, "key"), "")
		if err != nil {
			t.Fatal(err)
		}
		flags, gosumdb = append(flags, "--own-sumdb-key-file", key.File), key.Verifier
	}
	p, err := harness.StartProcess(b.bin, dir, filepath.Join(dir, "log"), []string{harness.NoInternet}, flags)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { report(t, p.Stop(time.Minute)) }()
	if signed {
		report(t, waitStatus(b.ctx, p.URL+harness.CompanyDB+"/latest", time.Minute, isOK))
	}
	syscall.Sync()
	measure(&server{url: p.URL, pids: []int{p.Cmd.Process.Pid}}, gosumdb)
}

// ownTurns returns 0 for the baseline and 1 for the own database, in an order that changes with each round.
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

// publish has 8 clients download new zips. The processor time runs until all versions are signed.
func (o *ownOrigin) publish(t *testing.T, kind string, versions []module.Version) {
	var zips []string
	for _, m := range versions {
		zips = append(zips, harness.ArtifactPath(m, artifact.Zip))
	}
	var took, cpu [2]harness.Samples
	for _, i := range ownTurns(2 * o.rounds) { // the target is close to the noise of a disk
		o.withEmptyMirror(t, i == 1, o.flags, func(s *server, _ string) {
			took[i] = append(took[i], 1e3*o.ask(t, s, 8, zips))
			for signed := i == 0; !signed; o.idle(100 * time.Millisecond) {
				head, _, err := fetchBody(o.ctx, s.url+harness.CompanyDB+"/latest")
				if err != nil {
					t.Fatal(err)
				}
				signed = strings.Contains(string(head), fmt.Sprintf("\n%d\n", len(zips)))
			}
			used, err := harness.CPUOf(s.pids)
			report(t, err)
			cpu[i] = append(cpu[i], float64(used.Microseconds())/float64(len(zips)))
		})
	}
	o.add(harness.Row{What: "own database: publish a " + kind + " version, µs (peer: without a key)", Peer: took[0], Mirror: took[1], Aim: ratioAtMost(1.05)})
	o.add(harness.Row{What: "own database: publish a " + kind + " version, server CPU µs (peer: without a key)", Peer: cpu[0], Mirror: cpu[1], Aim: harness.Aim{}})
}

// ownDatabases are the URL paths of the copy of the public database, and of the own one.
var ownDatabases = [2]string{"/sumdb/" + harness.DatabaseName, harness.CompanyDB}

func (o *ownOrigin) lookups(db string) (paths []string) {
	for _, m := range o.public {
		paths = append(paths, db+"/lookup/"+m.String())
	}
	return paths
}

func (o *ownOrigin) tiles(db string) (paths []string) {
	for n := range int64(ownVersions / 256) {
		paths = append(paths, db+"/"+tlog.Tile{H: 8, N: n, W: 256}.Path())
	}
	return paths
}

// read asks one mirror for the same lookups and full tiles in both databases, and nginx for those of the public one.
func (o *ownOrigin) read(t *testing.T) {
	o.withEmptyMirror(t, true, o.flags, func(s *server, _ string) {
		var mods []string // the copy answers from its catalog for stored versions only
		for _, m := range o.public {
			mods = append(mods, harness.ArtifactPath(m, artifact.Mod))
		}
		o.ask(t, s, 32, mods)
		for _, kind := range []struct {
			name  string
			paths func(db string) []string
		}{{"lookup", o.lookups}, {"tile", o.tiles}} {
			var rates [3]harness.Samples
			for range o.rounds {
				for i, target := range []*server{s, s, o.nginx} {
					paths := kind.paths(ownDatabases[i%2])
					o.ask(t, target, 32, paths)
					file, err := o.listFile("own", paths)
					report(t, err)
					load, err := o.wrk(target, file, 32, o.seconds)
					if err != nil {
						t.Fatal(err)
					}
					rates[i] = append(rates[i], load.perSecond)
				}
			}
			o.add(harness.Row{What: "own database: " + kind.name + ", requests/s", Peer: rates[2], Mirror: rates[1], Aim: ratioAtLeast(0.7)})
			o.add(harness.Row{What: "own database: " + kind.name + ", requests/s (peer: the copy of the public one)", Peer: rates[0], Mirror: rates[1], Aim: ratioAtLeast(0.97)})
		}
	})
}

// firstLookup measures lookups of new public versions, one after the other. The own database proves, appends and signs each.
func (o *ownOrigin) firstLookup(t *testing.T) {
	var took [2]harness.Samples
	for _, i := range ownTurns(o.rounds) {
		o.withEmptyMirror(t, i == 1, o.flags, func(s *server, _ string) {
			took[i] = append(took[i], o.ask(t, s, 1, o.lookups(ownDatabases[i])[:200]))
		})
	}
	o.add(harness.Row{What: "own database: first lookup, ms (peer: the copy of the public one)", Peer: took[0], Mirror: took[1], Aim: harness.Aim{}})
}

// ownDownload measures the go command with the corpus and an empty mirror, where most lookups are first ones.
func (b *bench) ownDownload(t *testing.T) {
	origin := b.ownStatic(t, "own-corpus", b.tree)
	var took [2]harness.Samples
	for _, i := range ownTurns(b.coldRounds()) {
		b.withEmptyMirror(t, i == 1, []string{"--upstream", origin.url}, func(s *server, gosumdb string) {
			cmd := exec.CommandContext(b.ctx, "go", "mod", "download", "all")
			cmd.Dir = t.TempDir()
			cmd.Env = append(emptyClient(cmd.Dir, s.url), "GOSUMDB="+gosumdb)
			report(t, os.WriteFile(filepath.Join(cmd.Dir, "go.mod"), []byte(harness.ReadFile(t, harness.Path("go.mod"))), 0o600))
			begin := time.Now()
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("go mod download all: %v\n%s", err, lastLines(string(out), 8))
			}
			took[i] = append(took[i], time.Since(begin).Seconds())
		})
	}
	b.add(harness.Row{What: "own database: go mod download all, cold, s (peer: without a key, " + database + ")", Peer: took[0], Mirror: took[1], Aim: harness.Aim{}})
}
