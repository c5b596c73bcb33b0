//go:build bench && linux

package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// TestBenchCluster is run by `make bench-cluster`: three node processes on loopback. It has the
// requirements and settings of [TestBench].
func TestBenchCluster(t *testing.T) {
	b := newBench(t)
	b.columns, b.table = [2]string{"compared with", "three nodes"}, "cluster.md"
	b.before = b.busy(3 * time.Second)
	begin := time.Now()
	t.Cleanup(func() { b.print(time.Since(begin)) })
	corpus := sync.OnceValue(b.openCorpus)
	for _, part := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"reads", b.clusterReads}, {"killed", b.clusterKilled}, {"cold", b.clusterCold},
	} {
		t.Run(part.name, func(t *testing.T) {
			if err := corpus(); err != nil {
				t.Fatal(err)
			}
			part.run(t)
		})
	}
	t.Run("loss", b.clusterLoss) // the remaining parts need no corpus
	t.Run("recover", b.clusterRecover)
	t.Run("idle", b.clusterIdle)
}

// newCluster creates three nodes in the new directory name of b.work, and does not start them.
// upstream also serves the checksum database. If it is "", the nodes get a fake upstream.
func (b *bench) newCluster(t *testing.T, name, upstream string) *harness.Cluster {
	t.Helper()
	s := &harness.Cluster{Site: harness.NewSite(t)}
	s.Bin, s.Dir = b.bin, filepath.Join(b.work, name)
	if err := os.Mkdir(s.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	s.Token = s.NewToken("cluster-token")
	s.Source = []string{"--upstream", s.Upstream.URL(), "--sumdb", s.DB.Key()}
	if upstream != "" {
		s.Source = []string{"--upstream", upstream, "--sumdb", database + " " + upstream + "/sumdb/" + database}
	}
	for range 3 {
		s.AddNode().Extra = []string{"--log-level", "warn"}
	}
	return s
}

// startCluster is newCluster, and waits until all nodes run and vote.
func (b *bench) startCluster(t *testing.T, name, upstream string) *harness.Cluster {
	t.Helper()
	s := b.newCluster(t, name, upstream)
	s.StartNodes()
	s.WaitVoters(3)
	return s
}

// stockedCluster is a cluster whose nodes all hold the corpus.
func (b *bench) stockedCluster(t *testing.T, name string) *harness.Cluster {
	t.Helper()
	origin, err := startNginx(b.ctx, "static", filepath.Join(b.work, name+"-origin"), b.tree, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, origin.stop()) })
	s := b.startCluster(t, name, origin.url)
	all, err := b.paths("", "")
	if err != nil {
		t.Fatal(err)
	}
	if err := getAll(b.ctx, s.Nodes[0].URL, all); err != nil {
		t.Fatal(err)
	}
	s.WaitInSync()
	return s
}

// serverOf wraps a node as a [server], for the other parts of the benchmark.
func serverOf(n *harness.Node) *server {
	return &server{url: n.URL, pids: []int{n.Cmd.Process.Pid}}
}

// otherNodes returns the running nodes, except the given one.
func otherNodes(s *harness.Cluster, than *harness.Node) (out []*harness.Node) {
	for _, n := range s.Alive() {
		if n != than {
			out = append(out, n)
		}
	}
	return out
}

// endAll shuts all nodes down cleanly.
func endAll(s *harness.Cluster) error {
	var errs []error
	for _, n := range s.Alive() {
		errs = append(errs, n.Stop(30*time.Second))
	}
	return errors.Join(errs...)
}

// clusterLoss measures how long commits stop after the leader is killed. Right after the kill, a
// client requests a new go.mod from a surviving node. Any node may be the version's owner.
func (b *bench) clusterLoss(t *testing.T) {
	s := b.newCluster(t, "loss", "")
	const rounds = 15
	r := newRand(11)
	var paths []string
	for i := range rounds {
		paths = append(paths, harness.ArtifactPath(s.AddRandom(r, fmt.Sprintf("example.com/loss%d", i)), artifact.Mod))
	}
	s.StartNodes()
	s.WaitVoters(3)
	var took harness.Samples
	for i, path := range paths {
		leader := s.WaitLeader()
		left := otherNodes(s, leader)
		leader.Kill()
		begin := time.Now()
		if err := b.committed(left[i%len(left)].URL + path); err != nil {
			t.Fatal(err)
		}
		took = append(took, time.Since(begin).Seconds())
		s.StartNodes(leader)
		s.WaitVoters(3)
		s.WaitInSync()
	}
	b.add(harness.Row{What: fmt.Sprintf("leader killed to first new artifact committed, s, p50 of %d", rounds), Peer: nil, Mirror: took, Aim: harness.LessThan(2)})
	b.add(harness.Row{What: "the same, the longest, s", Peer: nil, Mirror: harness.Samples{most(took)}, Aim: harness.LessThan(4)})
}

// committed requests url until the answer is marked as committed.
func (b *bench) committed(url string) error {
	ctx, cancel := context.WithTimeout(b.ctx, time.Minute)
	defer cancel()
	for {
		status, header, err := b.head(ctx, url)
		if err == nil && status == 200 && header.Get("Modmirror-Committed") == "" {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%s: status %d, %v, not committed within a minute", url, status, err)
		}
		b.idle(20 * time.Millisecond)
	}
}

// clusterIdle measures the resource use of three nodes without requests.
func (b *bench) clusterIdle(t *testing.T) {
	s := b.newCluster(t, "idle", "")
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	if _, err := s.Download(s.Nodes[0].URL, harness.App); err != nil {
		t.Fatal(err)
	}
	s.WaitInSync()
	b.idle(10 * time.Second)
	var pids []int
	for _, n := range s.Nodes {
		pids = append(pids, n.Cmd.Process.Pid)
	}
	const span = 20 * time.Second
	before, err := harness.CPUOf(pids)
	if err != nil {
		t.Fatal(err)
	}
	b.idle(span)
	after, err := harness.CPUOf(pids)
	if err != nil {
		t.Fatal(err)
	}
	b.add(harness.Row{What: "three idle nodes, CPU, % of one core", Peer: nil, Mirror: harness.Samples{100 * (after - before).Seconds() / span.Seconds()}, Aim: harness.LessThan(3)})
}
