package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
)

// Every node serves a module that was downloaded through another one. The upstream is down, that
// first node is killed, and the go command verifies everything with empty caches.
func TestClusterServesWithoutUpstreamAndFirstNode(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	first := s.Nodes[0]
	sum, err := s.Download(first.URL, harness.App)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(sum, "example.com/hello v1.0.0 h1:") {
		t.Fatalf("go.sum:\n%s", sum)
	}
	s.Upstream.Down(true)
	first.Kill()
	for _, n := range s.Nodes[1:] {
		// If the first node was the leader, its last entries may wait for the election.
		s.WaitStatus(n.Process, "/example.com/hello/@v/v1.0.0.zip", 200)
		s.WaitStatus(n.Process, "/example.com/quote/@v/v1.2.0.zip", 200)
		again, err := s.Download(n.URL, harness.App)
		if err != nil {
			t.Errorf("through %s: %v", n.Name, err)
		} else if again != sum {
			t.Errorf("through %s: go.sum is\n%s\nwas\n%s", n.Name, again, sum)
		}
	}
}

// The leader is killed every few seconds while builds with new lookups run through a balancer. No
// build fails, and all nodes end with the same content.
func TestBuildsGoOnWhileLeadersDie(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(1, 2))
	var mods []module.Version
	for i := range 40 {
		mods = append(mods, s.AddRandom(r, fmt.Sprintf("example.com/kill%d", i)))
	}
	s.StartNodes()
	s.WaitVoters(3)
	front := httptest.NewServer(s.NewBalancer())
	defer front.Close()
	ended := make(chan error, 1)
	var stop atomic.Bool
	var builds atomic.Int64
	go func() {
		for i := 0; !stop.Load(); i++ {
			m := mods[i%len(mods)]
			if _, err := s.Download(front.URL, "module app\n\ngo 1.21\n\nrequire "+m.Path+" "+m.Version+"\n"); err != nil {
				ended <- fmt.Errorf("build %d: %w", i, err)
				return
			}
			builds.Add(1)
		}
		ended <- nil
	}()
	for range 3 {
		before := builds.Load()
		lead := s.WaitLeader()
		lead.Kill()
		s.WaitFor("a build without "+lead.Name, func() bool { return builds.Load() > before || len(ended) > 0 }, lead.Output)
		s.StartNodes(lead)
		s.WaitVoters(3)
	}
	stop.Store(true)
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	s.WaitInSync()
}
