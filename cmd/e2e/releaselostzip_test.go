//go:build slow

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// One upgraded node replaces zips that all nodes have lost. The nodes of the last release follow, and
// so does a backup that was begun before.
func TestLostZipIsReplacedBesideRelease(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	old, upgraded := releaseSite(s.Site, harness.LastRelease), s.Nodes[0]
	s.Source = append(s.Source, s.PrivateFlag())
	runRelease(s.Cluster, old.Bin)

	sources := map[module.Version]*mirrortest.Upstream{s.AddPublic("lib"): s.Upstream, s.AddPrivate("open/lib"): s.Vault}
	repacked := map[module.Version]string{}
	for m, source := range sources {
		// A new cluster takes private versions only once each node has applied its feature level.
		s.WaitStatus(upgraded.Process, zipAt(m), http.StatusOK)
		repacked[m] = string(mirrortest.Repack([]byte(s.WantStatus(upgraded.Process, zipAt(m), http.StatusOK))))
		source.Tamper(m, artifact.Zip, mirrortest.Repack)
	}
	s.WaitInSync()
	backup := filepath.Join(s.Dir, "backup")
	old.MustRun(s.ArgsFor(upgraded, "backup", backup)...)

	for _, n := range s.Nodes {
		s.MustStop(n.Process)
		for _, blob := range harness.StoredBlobs(t, n.Dir) {
			if err := os.Remove(blob); err != nil {
				t.Fatal(err)
			}
		}
	}
	upgraded.Bin = ""
	s.StartNodes()
	s.WaitVoters(3)

	for m := range sources {
		wantCommitted(s.Cluster, upgraded, m)
	}
	s.Upstream.Down(true)
	s.Vault.Down(true)
	s.WaitInSync()
	for m, zip := range repacked {
		for _, n := range s.Nodes {
			s.WantResponse(n.Process, zipAt(m), http.StatusOK, zip)
		}
	}

	s.MustRun(s.ArgsFor(upgraded, "backup", backup)...)
	for _, site := range []*harness.Site{old, s.Site} {
		site.MustRun("restore", "--check", backup, "--sumdb", s.DB.Key())
	}
}
