//go:build long

package e2e

import (
	"crypto/rand"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
)

// A second checksum database is configured node by node. The nodes keep serving without it until
// the leader has the setting too.
func TestDatabaseIsAddedNodeByNode(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	_, key, err := note.GenerateKey(rand.Reader, "second.example.org")
	if err != nil {
		t.Fatal(err)
	}
	lead := s.WaitLeader()
	known := func(n *harness.Node) bool {
		var st api.Status
		if err := json.Unmarshal([]byte(s.WantStatus(n.Process, "/status", 200)), &st); err != nil {
			t.Fatal(err)
		}
		return slices.Contains(st.Node.Databases, "second.example.org")
	}
	restart := func(n *harness.Node) {
		t.Helper()
		if err := n.Stop(time.Minute); err != nil {
			t.Fatal(err)
		}
		n.Extra = []string{"--sumdb", key}
		s.StartNodes(n)
	}
	for _, n := range s.Nodes {
		if n == lead {
			continue
		}
		restart(n)
		if s.WaitLeader() == lead && known(n) {
			t.Errorf("%s has the cluster accept a database with which the leader was not started", n.Name)
		}
		if _, err := s.Download(n.URL, harness.App); err != nil {
			t.Errorf("through %s, which waits for the others: %v", n.Name, err)
		}
	}
	restart(lead)
	for _, n := range s.Nodes {
		s.WaitFor(n.Name+" to know the database", func() bool { return known(n) }, n.Output)
	}
}
