//go:build long

package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// The leader's blob store fails once. Without --exit-on-disk-fault, that node keeps serving stored
// versions and says why it stores no new ones. With the flag, it exits with an error. In both cases
// another node takes over. That it needs no election timeout is the subject of
// TestLeaderThatCannotWrite, whose clock does not depend on the load of the machine.
func TestLeaderWithAFailedDisk(t *testing.T) {
	t.Parallel()
	for _, exit := range []bool{false, true} {
		t.Run(fmt.Sprintf("exit=%v", exit), func(t *testing.T) {
			t.Parallel()
			s := harness.NewCluster(t, 3)
			s.AddTestModules()
			for _, n := range s.Nodes {
				n.Extra = []string{fmt.Sprintf("--exit-on-disk-fault=%v", exit)}
			}
			s.StartNodes()
			s.WaitVoters(3)
			const stored = "/example.com/quote/@v/v1.2.0.zip"
			zip := s.WantResponse(s.Nodes[0].Process, stored, 200, "PK")
			s.WaitInSync()
			lead := s.WaitLeader()
			blobs := filepath.Join(lead.Dir, "blobs", "sha256")
			if err := os.Rename(blobs, blobs+".away"); err != nil { // the next rename into it fails, as on a faulty disk
				t.Fatal(err)
			}
			r := rand.New(rand.NewPCG(34, 0))
			var others []*harness.Node
			for _, n := range s.Nodes {
				if n != lead {
					others = append(others, n)
				}
			}
			for i := 0; !strings.Contains(lead.Output(), "the disk failed"); i++ { // until the leader receives or fetches a blob
				if i == 50 {
					t.Fatalf("the leader never meets the fault\n%s", lead.Output())
				}
				s.WaitStatus(others[0].Process, harness.ArtifactPath(s.AddRandom(r, fmt.Sprintf("example.com/fault%d", i)), artifact.Zip), 200)
			}
			if err := os.Rename(blobs+".away", blobs); err != nil { // stored blobs are readable again, but writes stay stopped
				t.Fatal(err)
			}
			s.WaitView(others[0], "another leader", func(v cluster.View) bool { return v.Leader != "" && v.NameOf(v.Leader) != lead.Name })
			for i, n := range others {
				m := s.AddRandom(r, fmt.Sprintf("example.com/after%d", i))
				for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
					s.WantResponse(n.Process, harness.ArtifactPath(m, k), 200, "")
				}
			}
			if exit {
				select {
				case <-lead.Exited:
				case <-time.After(30 * time.Second):
					t.Fatalf("the process does not end\n%s", lead.Output())
				}
				if code := lead.Cmd.ProcessState.ExitCode(); code != 1 || !strings.Contains(lead.Output(), "modmirror: the disk failed, and --exit-on-disk-fault is set: ") {
					t.Errorf("exit code %d\n%s", code, harness.Tail(lead.Output(), 2000))
				}
				return
			}
			if got := s.WantResponse(lead.Process, stored, 200, ""); got != zip {
				t.Error("what is stored is served with other bytes")
			}
			s.WantResponse(lead.Process, lookupPath(s.Add("example.com/new@v1.0.0\n-- go.mod --\nmodule example.com/new\n")), 200, "example.com/new v1.0.0 h1:")
			s.WantResponse(lead.Process, "/example.com/new/@v/v1.0.0.mod", 503, "stopped writing")
			s.WaitStatus(lead.Process, "/readyz", 503) // its peers have versions that it lacks
			s.WantResponse(lead.Process, "/readyz?writes", 503, "stopped writing")
			s.WantResponse(lead.Process, "/metrics", 200, "modmirror_replicate_fault 1")
			s.WaitView(others[0], "what is the matter", func(v cluster.View) bool {
				m, err := client.FindMember(v, lead.Name)
				return err == nil && strings.Contains(m.Writes, "stopped writing") && strings.Contains(m.Ready, "cannot apply the changes")
			})
		})
	}
}
