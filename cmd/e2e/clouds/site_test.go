//go:build clouds

package clouds

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// site is a company with a private checksum database.
type site struct{ *harness.Company }

func newSite(t *testing.T, nodes int) site {
	s := site{harness.NewCompany(t, nodes)}
	s.Source = append(s.Source, s.KeyFlag(), s.PrivateFlag(), "--bootstrap-expect", fmt.Sprint(nodes))
	return s
}

// nodeFlags returns the flags of a node whose disk is a cache for the bucket.
func (c *cloud) nodeFlags() []string {
	return c.flags("--bucket", c.address.String(), "--own-sumdb-bucket", "--cache-size", "1B")
}

// start starts all nodes with further flags.
func (s site) start(flags ...string) {
	for _, n := range s.Nodes {
		n.Extra = flags
	}
	s.StartNodes()
	s.WaitVoters(len(s.Nodes))
	s.WaitTreeSize(s.Nodes[0].Process)
}

// waitEvicted waits until the node has no zip on its disk.
func (s site) waitEvicted(n *harness.Node) {
	s.T.Helper()
	var blobs []string
	s.WaitFor("empty cache", func() bool {
		blobs = must(filepath.Glob(filepath.Join(n.Dir, "blobs/sha256/*/*")))
		return len(blobs) == 0
	}, func() string { return fmt.Sprint(blobs) })
}

// loseDisks kills all nodes, deletes their data, and starts a new cluster from the bucket.
func (s site) loseDisks(c *cloud) {
	s.T.Helper()
	for _, n := range s.Nodes {
		n.Kill()
		check(os.RemoveAll(n.Dir))
	}

	s.MustRun(c.flags("restore", c.address.String(), "--sumdb", s.DB.Key(), "--data-dir", s.Nodes[0].Dir)...)
	for _, n := range s.Nodes {
		s.StartNodes(n)
	}
	s.WaitVoters(len(s.Nodes))
}

// buildNew releases a private module and compiles it on the laptop, which verifies that the new tree
// head extends the one that it remembers.
func (s site) buildNew(laptop *harness.CompanyLaptop, name string) module.Version {
	s.T.Helper()
	m := s.AddPrivate("open/" + name)
	s.WaitStatus(s.Nodes[0].Process, harness.CompanyDB+"/lookup/"+m.String(), http.StatusOK)

	head := filepath.Join(laptop.Home, "go/pkg/sumdb", harness.CompanyName, "latest")
	before, _ := os.ReadFile(head)
	wantSuccess(s.T, "go get", laptop.Run("get "+m.String(), ""))
	wantSuccess(s.T, "go build", laptop.Run("build "+m.Path, ""))
	if harness.ReadFile(s.T, head) == string(before) {
		s.T.Error("the client has not moved to a newer head")
	}
	return m
}

// wantStored checks that all nodes serve a private zip while its source is down.
func (s site) wantStored(m module.Version) {
	s.T.Helper()
	s.Vault.Down(true)
	defer s.Vault.Down(false)
	for _, n := range s.Nodes {
		if s.WantStatus(n.Process, zipPath(m), http.StatusOK) != string(s.Vault.Artifact(m, artifact.Zip)) {
			s.T.Errorf("%s serves other bytes for %s", n.Name, m)
		}
	}
}

func zipPath(m module.Version) string { return harness.ArtifactPath(m, artifact.Zip) }
