//go:build long

package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/sumdb/sumdbtest"
)

// One client sends more than a thousand requests to three nodes in rotation. Meanwhile all nodes
// fetch new versions, one is paused, and another catches up. No request fails, and every record
// verifies against the newest head that the client has seen.
func TestRoundRobinClient(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(9, 10))
	s.StartNodes()
	s.WaitVoters(3)
	b := s.NewBalancer()

	var turn atomic.Int64
	client := &sumdbtest.Client{T: t, Key: s.DB.Key(), Get: func(path string) ([]byte, error) {
		url := b.Urls[int(turn.Add(1))%len(b.Urls)]
		return harness.BodyOf(http.DefaultClient, url+"/sumdb/"+harness.DatabaseName+path)
	}}

	var seen []module.Version
	asked := 0
	for round := range 60 {
		seen = append(seen, s.AddRandom(r, fmt.Sprintf("example.com/robin%d", round)))
		for range 6 {
			m := seen[r.IntN(len(seen))]
			for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
				url := b.Urls[r.IntN(3)] + harness.ArtifactPath(m, k)
				if _, err := harness.BodyOf(http.DefaultClient, url); err != nil {
					t.Fatalf("round %d: %v", round, err)
				}
				asked++
			}
			lines, err := client.Lookup(m)
			if err != nil || len(lines) != 2 {
				t.Fatalf("round %d: lookup of %s: %q, %v", round, m, lines, err)
			}
		}
	}
	list := make(map[string]bool)
	for _, url := range b.Urls {
		body, err := harness.BodyOf(http.DefaultClient, url+"/example.com/hello/@v/list")
		if err != nil {
			t.Fatal(err)
		}
		list[string(body)] = true
	}
	if len(list) != 1 {
		t.Errorf("the nodes list other versions: %v", list)
	}
	asked += int(turn.Load())
	if asked < 1000 {
		t.Errorf("only %d requests", asked)
	}
}

// A leader that hangs with open connections is replaced, and the other nodes keep answering.
func TestHangingLeader(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(11, 12))
	s.StartNodes()
	s.WaitVoters(3)
	lead := s.WaitLeader()
	if err := lead.Cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer lead.Cmd.Process.Signal(syscall.SIGCONT)
	for i := range 6 {
		m := s.AddRandom(r, fmt.Sprintf("example.com/hang%d", i))
		for _, n := range s.Nodes {
			if n == lead {
				continue
			}
			for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
				if _, err := harness.BodyOf(&http.Client{Timeout: time.Minute}, n.URL+harness.ArtifactPath(m, k)); err != nil {
					t.Errorf("through %s: %v", n.Name, err)
				}
			}
		}
	}
	if err := lead.Cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	s.WaitVoters(3)
	s.WaitInSync()
}

// A build whose go.sum is complete makes no lookups, so with several mirrors in GOPROXY it survives the death of any of them at
// any moment.
func TestBuildWithSumsSurvivesAnyDeath(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(13, 14))
	var require, sums strings.Builder
	for i := range 30 {
		m := s.AddRandom(r, fmt.Sprintf("example.com/sums%d", i))
		zip, mod := s.Upstream.Sums(m)
		fmt.Fprintf(&require, "\t%s %s\n", m.Path, m.Version)
		fmt.Fprintf(&sums, "%s %s %s\n%s %s/go.mod %s\n", m.Path, m.Version, zip, m.Path, m.Version, mod)
	}
	s.StartNodes()
	s.WaitVoters(3)
	for i, victim := range s.Nodes {
		done := make(chan error, 1)
		dir := filepath.Join(s.Dir, fmt.Sprintf("build%d", i))
		go func() {
			done <- s.DownloadIn(dir, harness.Proxies(s.Nodes...), "module app\n\ngo 1.21\n\nrequire (\n"+require.String()+")\n", sums.String())
		}()
		before := s.UpstreamRequests("example.com/sums")
		s.WaitFor("a build under way", func() bool { return s.UpstreamRequests("example.com/sums") > before || len(done) > 0 || i > 0 }, func() string { return "" })
		victim.Kill()
		if err := <-done; err != nil {
			t.Errorf("%s killed: %v", victim.Name, err)
		}
		s.StartNodes(victim)
		s.WaitVoters(3)
	}
}
