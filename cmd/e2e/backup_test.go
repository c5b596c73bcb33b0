//go:build long

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate/backup"
	"modmirror/replicate/cluster"
)

// backUp makes a backup to dest, from the source that args select.
func backUp(s *harness.Site, dest string, args ...string) (r backup.Report) {
	s.T.Helper()
	out := s.MustRun(append([]string{"backup", dest, "--json"}, args...)...)
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		s.T.Fatalf("report of the backup: %v\n%s", err, out)
	}
	return r
}

// stockRandom stores number modules in a mirror, and returns them.
func stockRandom(s *harness.Site, r *rand.Rand, number int, urls ...string) (ms []module.Version) {
	s.T.Helper()
	for i := range number {
		m := s.AddRandom(r, fmt.Sprintf("example.com/stock%x/m%d", r.Uint32(), i))
		ms = append(ms, m)
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			if code, body, err := harness.Fetch(urls[i%len(urls)] + harness.ArtifactPath(m, k)); err != nil || code != 200 {
				s.T.Fatalf("%s of %s: %d %s, %v", k, m, code, body, err)
			}
		}
	}
	return ms
}

// wantServed checks that the mirror serves all of ms with the upstream's bytes, and their lookups.
func wantServed(s *harness.Site, p *harness.Process, ms []module.Version) {
	s.T.Helper()
	for _, m := range ms {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			if code, body := s.Get(p, harness.ArtifactPath(m, k)); code != 200 || body != string(s.Upstream.Artifact(m, k)) {
				s.T.Errorf("%s of %s: %d with %d bytes", k, m, code, len(body))
			}
		}
		s.WantResponse(p, lookupPath(m), 200, "\n"+m.Path+" "+m.Version+" h1:")
	}
}

// A backup of a busy cluster is consistent, from each of its nodes. It restores to a new cluster
// of three nodes, which serves everything to the go command without upstream access.
func TestBackupOfCluster(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(11, 12))
	s.StartNodes()
	s.WaitVoters(3)
	sum, err := s.Download(s.Nodes[0].URL, harness.App)
	if err != nil {
		t.Fatal(err)
	}
	var urls []string
	for _, n := range s.Nodes {
		urls = append(urls, n.URL)
	}
	before := stockRandom(s.Site, r, 12, urls...)
	s.WaitInSync()
	old := s.View(s.Nodes[0])

	// Downloads continue during the backups.
	ctx, cancel := context.WithCancel(t.Context())
	var busy sync.WaitGroup
	var later []module.Version
	for i := range 60 {
		later = append(later, s.AddRandom(r, fmt.Sprintf("example.com/later/m%d", i)))
	}
	busy.Go(func() {
		for i, m := range later {
			if ctx.Err() != nil {
				return
			}
			for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
				if code, body, err := harness.Fetch(urls[i%3] + harness.ArtifactPath(m, k)); err != nil || code != 200 {
					t.Errorf("while a backup is made: %s of %s: %d %s, %v", k, m, code, body, err)
				}
			}
		}
	})
	dest := filepath.Join(s.Dir, "backup")
	var last backup.Report
	for i, n := range s.Nodes {
		args := []string{"--peer", n.Peer, "--cluster-token-file", s.Token}
		if i == 2 { // as on the node's own machine, where the command finds its port and token
			args = []string{"--data-dir", n.Dir}
		}
		rep := backUp(s.Site, dest, args...)
		if p := rep.Manifest.Point; p.Cluster != old.Cluster || p.Index < last.Manifest.Point.Index || int(p.Manifests) < len(before) {
			t.Errorf("backup from %s: %+v after %+v", n.Name, p, last.Manifest.Point)
		}
		if i > 0 && rep.NewBlobs > rep.Manifest.Blobs.Files-last.Manifest.Blobs.Files {
			t.Errorf("backup from %s copies %d blobs, and %d are new", n.Name, rep.NewBlobs, rep.Manifest.Blobs.Files-last.Manifest.Blobs.Files)
		}
		last = rep
	}
	cancel()
	busy.Wait()
	for _, n := range s.Nodes {
		if err := n.Stop(time.Minute); err != nil {
			t.Errorf("%s: %v", n.Name, err)
		}
	}
	s.Upstream.Down(true) // permanently

	out := s.MustRun("restore", "--check", dest, "--sumdb", s.DB.Key())
	for _, want := range []string{"the backup is good: restored in ", "a client would have been served again after ", "checked: a mirror without network served "} {
		if !strings.Contains(out, want) {
			t.Errorf("restore --check does not say %q:\n%s", want, out)
		}
	}

	fresh := harness.NewCluster(t, 3)
	fresh.Source = []string{"--offline", "--sumdb", s.DB.Key()}
	fresh.Site.Upstream, fresh.Site.DB = s.Upstream, s.DB
	first := fresh.Nodes[0]
	fresh.MustRun("restore", dest, "--data-dir", first.Dir, "--sumdb", s.DB.Key())
	if out := fresh.MustRun("cluster", "audit", "--data-dir", first.Dir); !strings.Contains(out, "restore: from a backup of cluster "+old.Cluster) {
		t.Errorf("the audit of the new cluster says %q", out)
	}
	fresh.StartNodes()
	fresh.WaitVoters(3)
	fresh.WaitInSync()
	now := fresh.View(first)
	if now.Cluster == old.Cluster || now.Seq != last.Manifest.Point.Seq {
		t.Errorf("the new cluster is %s with %d leaves; the old one was %s, the backup has %d", now.Cluster, now.Seq, old.Cluster, last.Manifest.Point.Seq)
	}
	for _, n := range fresh.Nodes {
		if again, err := fresh.Download(n.URL, harness.App); err != nil || again != sum {
			t.Errorf("through %s: %v; go.sum:\n%swant\n%s", n.Name, err, again, sum)
		}
		wantServed(fresh.Site, n.Process, before)
	}
	out, errs, err := fresh.TryRun("cluster", "audit", "--peer", fresh.Nodes[2].Peer, "--cluster-token-file", fresh.Token)
	if err != nil || !strings.Contains(out, "restore: from a backup") {
		t.Errorf("the audit, at another node: %v\n%s%s", err, out, errs)
	}
	// A node of the old cluster cannot join the new one.
	ghost := s.Nodes[1]
	ghost.Extra = []string{"--join", first.Peer}
	ghost.Token = fresh.Token
	s.Launch(ghost)
	fresh.WaitFor("refusal of a node of the old cluster", func() bool {
		code, _ := harness.HTTPStatus(t.Context(), "http://"+ghost.Listen+"/readyz")
		return code != http.StatusOK && strings.Contains(ghost.Output(), "belongs to cluster "+cluster.ShortID(old.Cluster))
	}, ghost.Output)
}
