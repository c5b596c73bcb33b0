//go:build long

package e2e

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// The test runs the commands of the runbook for a lost zone. Each of three zones has two nodes,
// one of them a voter. One zone dies, and new versions are still committed. After its vote is lent
// to another zone, a second voter may die. The zone returns and gets its vote back. Then it dies
// for good and is removed. One of its disks becomes a new node, which pulls no blob.
func TestZoneIsLostByTheRunbook(t *testing.T) {
	t.Parallel()
	steps := runbook(t, "cluster.md")
	if len(steps) != 4 {
		t.Fatalf("docs/cluster.md has %d blocks of commands", len(steps))
	}
	promote, demote, remove, reset := steps[0], steps[1], steps[2], steps[3]
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	zones := func() {
		for i, n := range s.Nodes {
			n.Extra = []string{"--zone", fmt.Sprintf("dc%d", i%3+1)}
		}
	}
	r := rand.New(rand.NewPCG(61, 62))
	var all []module.Version
	commits := func(n *harness.Node) {
		t.Helper()
		// On a busy machine, an election can take longer than a request waits for it.
		s.WaitView(n, "running leader", func(v cluster.View) bool {
			return v.Leader != "" && slices.ContainsFunc(s.Alive(), func(a *harness.Node) bool { return a.Name == v.NameOf(v.Leader) })
		})
		all = append(all, s.AddRandom(r, fmt.Sprintf("example.com/zones%d", len(all))))
		wantCommitted(s, n, all[len(all)-1])
	}
	votes := func(want string) {
		t.Helper()
		s.WaitView(s.Nodes[0], "votes of "+want, func(v cluster.View) bool {
			var have []string
			for _, m := range v.Nodes {
				if m.Voter {
					have = append(have, m.Name)
				}
			}
			slices.Sort(have)
			return v.Leader != "" && strings.Join(have, " ") == want
		})
	}
	complete := func(nodes int) { // ignores warnings about zones with too many voters
		t.Helper()
		s.WaitView(s.Nodes[0], "nodes without a gap", func(v cluster.View) bool {
			for _, m := range v.Nodes {
				if !m.Alive || m.Seq != v.Nodes[0].Seq || m.Blobs != m.Seq || m.Missing != 0 {
					return false
				}
			}
			return len(v.Nodes) == nodes
		})
	}
	zones()
	s.StartNodes() // one of each zone first
	votes("n1 n2 n3")
	lives, second, lost := s.Nodes[0], s.Nodes[1], s.Nodes[2] // each votes
	spare, other, lostToo := s.AddNode(), s.AddNode(), s.AddNode()
	zones()
	s.StartNodes(spare, other, lostToo)
	dc3 := []*harness.Node{lost, lostToo}
	commits(lostToo)
	complete(6)

	for _, n := range dc3 {
		n.Kill()
	}
	commits(lives)
	s.WaitView(lives, "loss of the zone", func(v cluster.View) bool { return v.Quorum().Alive == 2 })
	with := "SPARE=n4 LOST=n3 GONE='n3 n6'\n"
	runBlock(s, with+promote, lives, "promote\n", "done: 4 voters, 3 alive")
	runBlock(s, with+demote, lives, "demote\n", "done: 3 voters, 3 alive; the quorum is 2: 1 more may fail")
	votes("n1 n2 n4")
	second.Kill()
	commits(lives)
	s.StartNodes(second)

	s.StartNodes(dc3...)
	complete(6)
	if s.WaitLeader() == spare { // as the runbook says
		if out, err := s.RunClusterCommand(lives, "transfer", "n1"); err != nil {
			t.Fatalf("transfer: %v\n%s", err, out)
		}
	}
	with = "SPARE=n3 LOST=n4\n"
	runBlock(s, with+promote, lives, "promote\n", "done: 4 voters, 4 alive")
	votes("n1 n2 n3 n4")
	runBlock(s, with+demote, lives, "demote\n", "done: 3 voters, 3 alive")
	votes("n1 n2 n3")
	complete(6)

	for _, n := range dc3 {
		n.Kill()
	}
	commits(other)
	s.WaitLeader()
	runBlock(s, "GONE='n3 n6'\n"+remove, lives, "")
	votes("n1 n2 n5") // n4 was demoted
	commits(spare)
	s.Launch(lost)
	s.WaitFor("refusal of a node that was removed", func() bool {
		code, body, err := harness.Fetch("http://" + lost.Listen + "/readyz")
		return err == nil && code == 503 && bytes.Contains(body, []byte("was removed from cluster"))
	}, lost.Output)
	if err := lost.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	runBlock(s, reset, lost, "reset\n", "done: the old node is in ")
	s.StartNodes(lost)
	complete(5)
	s.Upstream.Down(true)
	for _, m := range all {
		s.WantResponse(lost.Process, harness.ArtifactPath(m, artifact.Zip), 200,
			string(s.Upstream.Artifact(m, artifact.Zip)))
	}
}
