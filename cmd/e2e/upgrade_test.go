//go:build slow

package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

// builds has go commands download new modules through front, one after the other, until it is stopped.
type builds struct {
	count atomic.Int64
	stop  atomic.Bool
	ended chan error // buffer of one
}

func startBuilds(s *harness.Cluster, front string, mods []module.Version) *builds {
	b := &builds{ended: make(chan error, 1)}
	go func() {
		for i := 0; !b.stop.Load(); i++ {
			m := mods[i%len(mods)]
			if _, err := s.Download(front, "module app\n\ngo 1.21\n\nrequire "+m.Path+" "+m.Version+"\n"); err != nil {
				b.ended <- fmt.Errorf("build %d: %w", i, err)
				return
			}
			b.count.Add(1)
		}
		b.ended <- nil
	}()
	return b
}

// waitMoreBuilds waits for another build.
func waitMoreBuilds(s *harness.Cluster, b *builds) {
	s.T.Helper()
	before := b.count.Load()
	s.WaitFor("a build", func() bool { return b.count.Load() > before || len(b.ended) > 0 }, func() string {
		return ""
	})
}

// wantReplicated makes each node fetch a new module, and checks that all nodes serve it.
func wantReplicated(s *harness.Cluster, r *rand.Rand, name string) {
	s.T.Helper()
	for i, n := range s.Nodes {
		m := s.AddRandom(r, fmt.Sprintf("example.com/%s%d", name, i))
		wantCommitted(s, n, m)
		for _, o := range s.Alive() {
			for _, path := range []string{harness.ArtifactPath(m, artifact.Zip), harness.ArtifactPath(m, artifact.Mod), lookupPath(m)} {
				if _, err := harness.BodyOf(http.DefaultClient, o.URL+path); err != nil {
					s.T.Errorf("brought in by %s: %v", n.Name, err)
				}
			}
		}
	}
}

// replaceBinary restarts a node with another binary. An empty bin means the current code.
func replaceBinary(s *harness.Cluster, n *harness.Node, bin string) {
	s.T.Helper()
	if err := n.Stop(time.Minute); err != nil {
		s.T.Fatal(err)
	}
	n.Bin = bin
	s.StartNodes(n)
	s.WaitVoters(3)
}

// A cluster of the last release is upgraded node by node, as docs/upgrade.md says. Builds run
// meanwhile, and none fails. While any node is old, old and new nodes serve each other, and a node
// may be downgraded.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	data := startCompany(t)
	people := seedPeople(data)
	upgrade(data.Cluster, data.old.Bin, func(step string) {
		data.check(step)
		people.check()
	})
	data.checkOldBackup()
}

// runRelease starts all nodes with the binary of a release.
func runRelease(s *harness.Cluster, old string) {
	s.T.Helper()
	for _, n := range s.Nodes {
		n.Bin = old
	}
	s.StartNodes()
	s.WaitVoters(3)
}

// upgrade replaces the nodes, and calls check with one new node, after its downgrade, in the rollback
// window if there is one, and at the end.
func upgrade(s *harness.Cluster, old string, check func(step string)) {
	t := s.T
	r := rand.New(rand.NewPCG(41, 42))
	var mods []module.Version
	for i := range 60 {
		mods = append(mods, s.AddRandom(r, fmt.Sprintf("example.com/up%d", i)))
	}
	sum, err := s.Download(s.Nodes[0].URL, harness.App)
	if err != nil {
		t.Fatal(err)
	}
	front := httptest.NewServer(s.NewBalancer())
	defer front.Close()
	b := startBuilds(s, front.URL, mods)

	replaceBinary(s, s.Nodes[0], "")
	waitMoreBuilds(s, b)
	wantReplicated(s, r, "mixed")
	check("mixed")
	s.WaitView(s.Nodes[0], "view without problems", func(v cluster.View) bool { return len(v.Problems) == 0 })
	cmd := exec.CommandContext(t.Context(), old, "cluster", "status", "--peer", s.Nodes[0].Peer, "--cluster-token-file", s.Token)
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "3 voters, 3 alive") {
		t.Errorf("the old command asks a new node: %v\n%s", err, out)
	}
	replaceBinary(s, s.Nodes[0], old) // a downgrade, which still works
	wantReplicated(s, r, "back")
	check("back")
	replaceBinary(s, s.Nodes[0], "")
	waitMoreBuilds(s, b)
	replaceBinary(s, s.Nodes[1], "")
	waitMoreBuilds(s, b)
	replaceBinary(s, s.Nodes[2], "")
	s.WaitView(s.Nodes[0], "the end of the upgrade", func(v cluster.View) bool { return len(v.Level.Waits) == 0 })
	if harness.HasRollbackWindow() {
		check("held")
		if out, err := s.RunClusterCommand(s.Nodes[0], "finalize", "--yes"); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	for _, n := range s.Nodes {
		s.WaitView(n, "the newest level", func(v cluster.View) bool {
			return v.Level.Now == catalog.NewestLevel && len(v.Level.Waits) == 0
		})
	}
	wantReplicated(s, r, "new")
	check("new")
	b.stop.Store(true)
	if err := <-b.ended; err != nil {
		t.Fatal(err)
	}
	t.Logf("%d builds", b.count.Load())
	s.WaitInSync()
	for _, n := range s.Nodes[:3] {
		if again, err := s.Download(n.URL, harness.App); err != nil || again != sum {
			t.Errorf("through %s: %v", n.Name, err)
		}
	}
}
