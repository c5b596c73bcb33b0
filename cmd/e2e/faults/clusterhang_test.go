//go:build faults

package faults

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// The leader's disk hangs permanently, in a write of a blob, a tile or the log. After the write
// timeout, another node leads. The node with the hanging disk keeps serving stored modules without
// delay, and can be shut down.
func TestHangingDiskOfLeader(t *testing.T) {
	t.Parallel()
	for _, point := range []string{"blob.fsync", "log.store", "tile.fsync"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			s := harness.NewCluster(t, 3)
			s.AddTestModules()
			for _, n := range s.Nodes {
				n.Env = []string{"MODMIRROR_FAULTS=" + filepath.Join(s.Dir, n.Name+".faults"), "MODMIRROR_FAULTS_LIMITS=hung-milliseconds=2000"}
				n.Extra = []string{"--drain-timeout", "2s"}
			}
			s.StartNodes()
			s.WaitVoters(3)
			const stored = "/example.com/quote/@v/v1.2.0."
			s.WantResponse(s.Nodes[0].Process, stored+"zip", 200, "PK")
			s.WantResponse(s.Nodes[0].Process, stored+"mod", 200, "module")
			s.WaitInSync()
			lead := s.WaitLeader()
			var others []*harness.Node
			for _, n := range s.Nodes {
				if n != lead {
					others = append(others, n)
				}
			}
			if err := os.WriteFile(filepath.Join(s.Dir, lead.Name+".faults"), []byte(point+" 1+ delay 1h\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			r := rand.New(rand.NewPCG(34, 1))
			for i := 0; !strings.Contains(lead.Output(), "while the disk hangs"); i++ {
				m := s.AddRandom(r, fmt.Sprintf("example.com/hang%d", i))
				go func() { _, _ = harness.HTTPStatus(t.Context(), others[0].URL+harness.ArtifactPath(m, artifact.Zip)) }() // in the background, because it may wait for the leader
				// A read that waited for the disk would time out.
				for _, kind := range []string{"zip", "mod"} {
					s.WantResponse(lead.Process, stored+kind, 200, "")
				}
				if i == 500 {
					t.Fatalf("the leader never meets the fault\n%s", lead.Output())
				}
				time.Sleep(50 * time.Millisecond) // paces the load; this waits for no condition
			}
			s.WaitView(others[0], "another leader", func(v cluster.View) bool { return v.Leader != "" && v.NameOf(v.Leader) != lead.Name })
			m := s.AddRandom(r, "example.com/after")
			for _, n := range others {
				for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
					s.WaitStatus(n.Process, harness.ArtifactPath(m, k), 200)
				}
			}
			s.WantResponse(lead.Process, stored+"zip", 200, "PK")
			s.WantResponse(lead.Process, "/readyz?writes", 503, "hanging for 2s")
			s.WantResponse(lead.Process, "/metrics", 200, "modmirror_replicate_fault 1")
			if point == "log.store" {
				s.WaitStatus(lead.Process, "/readyz", 503) // the others have versions that its catalog lacks
			} else {
				s.WaitStatus(lead.Process, "/readyz", 200)
			}
			if err := lead.Stop(2 * time.Minute); err == nil || lead.Cmd.ProcessState.ExitCode() != 1 || !strings.Contains(lead.Output(), "does not finish: the disk hangs") && !strings.Contains(lead.Output(), "does not finish: tiles: the disk hangs") {
				t.Errorf("SIGTERM while the disk hangs: %v\n%s", err, harness.Tail(lead.Output(), 2000))
			}
		})
	}
}

// Three nodes share a storage system that stalls for a while and loses no data. Afterwards they
// accept new versions again, without an operator.
func TestStallOfAllDisks(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	for _, n := range s.Nodes {
		n.Env = []string{"MODMIRROR_FAULTS=" + filepath.Join(s.Dir, n.Name+".faults"), "MODMIRROR_FAULTS_LIMITS=hung-milliseconds=1000"}
		n.Extra = []string{"--exit-on-disk-fault"} // a write that hangs is no fault
	}
	s.StartNodes()
	s.WaitVoters(3)
	all := func(faults string) {
		for _, n := range s.Nodes {
			if err := os.WriteFile(filepath.Join(s.Dir, n.Name+".faults"), []byte(faults), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	all("log.store 1+ delay 6s\nblob.fsync 1+ delay 6s\ntile.fsync 1+ delay 6s\n")
	r := rand.New(rand.NewPCG(34, 2))
	for i, n := range s.Nodes {
		m := s.AddRandom(r, fmt.Sprintf("example.com/stall%d", i))
		go func() { _, _ = harness.HTTPStatus(t.Context(), n.URL+harness.ArtifactPath(m, artifact.Zip)) }()
	}
	for _, n := range s.Nodes {
		s.WaitStatus(n.Process, "/readyz?writes", 503)
	}
	all("")
	for i, n := range s.Nodes {
		m := s.AddRandom(r, fmt.Sprintf("example.com/after%d", i))
		s.WaitStatus(n.Process, harness.ArtifactPath(m, artifact.Zip), 200)
		s.WaitStatus(n.Process, "/readyz?writes", 200)
	}
}
