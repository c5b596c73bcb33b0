//go:build long

package e2e

import (
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// All nodes of a cluster get new addresses at once, and --join lists them. The nodes find each
// other and keep working.
func TestAllNodesMove(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	sum, err := s.Download(s.Nodes[0].URL, harness.App)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range s.Nodes {
		if err := n.Stop(time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range s.Nodes {
		var err error
		if n.Peer, err = harness.FreeAddress(); err != nil {
			t.Fatal(err)
		}
	}
	s.StartNodes()
	s.WaitVoters(3)
	if again, err := s.Download(s.Nodes[1].URL, harness.App); err != nil || again != sum {
		t.Errorf("go.sum is\n%s\nwas\n%s\n%v", again, sum, err)
	}
}
