//go:build long

package e2e

import (
	"math/rand/v2"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// A new node pulls the other nodes' blobs in bulk, and serves them.
func TestNewNodePullsInBulk(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.StartNodes()
	s.WaitVoters(3)
	var urls []string
	for _, n := range s.Nodes {
		urls = append(urls, n.URL)
	}
	ms := stockRandom(s.Site, rand.New(rand.NewPCG(31, 32)), 24, urls...)
	s.WaitInSync()
	n := s.AddNode()
	n.Extra = []string{"--log-level", "debug"}
	s.StartNodes(n)
	s.WaitInSync()

	waitLogContains(t, n.Process, "blobs pulled in bulk")
	wantServed(s.Site, n.Process, ms)
}
