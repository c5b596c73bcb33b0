//go:build long

package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// A single mirror becomes a cluster of three by starting two more; nothing of its data is moved.
func TestSingleNodeGrows(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 1)
	s.AddTestModules()
	alone := s.Nodes[0]
	args := s.Args(alone)
	s.LaunchWith(alone, append(args[:4:4], args[12:]...)...) // no cluster flags, only the data directory and the name
	if err := alone.WaitReady(30 * time.Second); err != nil {
		t.Fatal(err)
	}
	sum, err := s.Download(alone.URL, harness.App)
	if err != nil {
		t.Fatal(err)
	}
	if err := alone.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	s.StartNodes(alone) // with the token, and a port that others reach
	s.StartNodes(s.AddNode(), s.AddNode())
	s.WaitVoters(3)
	if v := s.ViewByCommand(alone); v.Quorum().Voters != 3 {
		t.Errorf("cluster status --json: %v", v.Quorum())
	}
	s.Upstream.Down(true)
	alone.Kill()
	for _, n := range s.Nodes[1:] {
		if again, err := s.Download(n.URL, harness.App); err != nil || again != sum {
			t.Errorf("through %s: %v", n.Name, err)
		}
	}
}

// 500 clients of three nodes ask for one cold zip: the upstream is asked once.
func TestCrowdOfThreeNodes(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(5, 6))
	m := s.AddRandom(r, "example.com/crowd")
	s.StartNodes()
	s.WaitVoters(3)
	for _, n := range s.Nodes {
		s.WaitInSyncAt(n) // nodes choose the same owner only if they see the same members
	}

	path := harness.ArtifactPath(m, artifact.Zip)
	want := s.Upstream.Artifact(m, artifact.Zip)
	// The go.mod comes first, as with the go command. Otherwise the record is missing, and a lookup
	// slower than gate.SlowRecord adds a probe of the zip.
	for _, n := range s.Nodes {
		s.WantStatus(n.Process, harness.ArtifactPath(m, artifact.Mod), http.StatusOK)
	}
	const clients = 500
	errs := make(chan error, clients)
	client := &http.Client{Transport: &http.Transport{MaxConnsPerHost: 200}, Timeout: time.Minute}
	for i := range clients {
		go func() {
			body, err := harness.BodyOf(client, s.Nodes[i%3].URL+path)
			if err == nil && string(body) != string(want) {
				err = fmt.Errorf("client %d: %d bytes, want %d", i, len(body), len(want))
			}
			errs <- err
		}()
	}
	for range clients {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	if n := s.UpstreamRequests(path); n != 1 {
		t.Errorf("the upstream was asked %d times", n)
	}
}

// A returning node is ready only after it has caught up. So a client that follows /readyz gets the
// same answers from it as from its peers, even while the upstream is down.
func TestRestartedNodeIsReadyWhenItHasCaughtUp(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(15, 16))
	s.StartNodes()
	s.WaitVoters(3)
	away := s.Nodes[2]
	away.Kill()
	var paths []string
	for i := range 20 {
		m := s.AddRandom(r, fmt.Sprintf("example.com/away%d", i))
		for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
			path := harness.ArtifactPath(m, k)
			paths = append(paths, path)
			if _, err := harness.BodyOf(http.DefaultClient, s.Nodes[0].URL+path); err != nil {
				t.Fatal(err)
			}
		}
		paths = append(paths, lookupPath(m))
	}
	s.Upstream.Down(true)
	s.StartNodes(away) // until it says that it is ready
	for _, path := range paths {
		if _, err := harness.BodyOf(http.DefaultClient, away.URL+path); err != nil {
			t.Errorf("right after it was ready: %v", err)
		}
	}
}

// A node that loses its upstream access fails no request of its peers, although it owns a third of
// the new versions.
func TestOneNodeLosesItsUpstream(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(17, 18))
	gone := s.Nodes[1]
	gone.Extra = []string{"--upstream", "http://127.0.0.1:1"}
	s.StartNodes()
	s.WaitVoters(3)
	for i := range 12 {
		m := s.AddRandom(r, fmt.Sprintf("example.com/egress%d", i))
		for _, n := range s.Nodes {
			if n == gone {
				continue
			}
			for _, path := range []string{harness.ArtifactPath(m, artifact.Mod), harness.ArtifactPath(m, artifact.Zip), "/" + m.Path + "/@v/list"} {
				if _, err := harness.BodyOf(http.DefaultClient, n.URL+path); err != nil {
					t.Errorf("through %s: %v", n.Name, err)
				}
			}
		}
		if _, err := harness.BodyOf(http.DefaultClient, gone.URL+harness.ArtifactPath(m, artifact.Zip)); err != nil {
			t.Errorf("what the others brought in, through %s: %v", gone.Name, err)
		}
	}
}

// A new node has the address of a member whose disk is lost. It tells operators and its log why it
// cannot join, and which command fixes that. After that command, it joins by itself.
func TestAddressOfLostMember(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.StartNodes()
	s.WaitVoters(3)
	lost := s.Nodes[2]
	lost.Kill()
	fresh := &harness.Node{Name: "fresh", Dir: lost.Dir + "-new", Listen: lost.Listen, Peer: lost.Peer}
	s.Nodes[2] = fresh
	s.Launch(fresh)
	const remedy = "run modmirror cluster remove n3 on another node"
	waitUnready(s, fresh, remedy)
	if _, body, err := harness.Fetch(fresh.URL + "/example.com/hello/@v/list"); err != nil || strings.Contains(string(body), fresh.Peer) || strings.Contains(string(body), s.Nodes[0].Peer) {
		t.Errorf("a client reads addresses of nodes: %s, %v", body, err)
	}
	s.WaitFor("the reason in the log", func() bool { return strings.Contains(fresh.Output(), remedy) }, fresh.Output)

	s.WaitLeader()
	if out, err := s.RunClusterCommand(s.Nodes[0], "remove", lost.Name, "--yes"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if err := fresh.WaitReady(time.Minute); err != nil {
		t.Error(err)
	}
}
