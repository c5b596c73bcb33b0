//go:build bench && linux

package bench

import (
	"fmt"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// clusterRecover times the steps of docs/backup-and-recovery.md, without the operator's own delays. It starts
// at the loss of two of three nodes, and ends when the recovered survivor has committed a new
// version.
func (b *bench) clusterRecover(t *testing.T) {
	const rounds = 7
	var took, command harness.Samples
	for i := range rounds {
		s := b.newCluster(t, fmt.Sprintf("recover%d", i), "")
		s.AddTestModules()
		m := s.AddRandom(newRand(uint64(31+i)), "example.com/fresh")
		s.StartNodes()
		s.WaitVoters(3)
		if _, err := s.Download(s.Nodes[0].URL, harness.App); err != nil {
			t.Fatal(err)
		}
		s.WaitInSync()
		left := s.Nodes[i%3]
		begin := time.Now()
		for _, n := range otherNodes(s, left) {
			n.Kill()
		}
		if err := left.Stop(time.Minute); err != nil {
			t.Fatal(err)
		}
		asked := time.Now()
		if out, err := s.RunOffline("cluster", "recover", "--yes", "--data-dir", left.Dir, "--reason", "measured"); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		command = append(command, time.Since(asked).Seconds())
		s.Launch(left)
		if err := b.committed("http://" + left.Listen + harness.ArtifactPath(m, artifact.Mod)); err != nil {
			t.Fatal(err)
		}
		took = append(took, time.Since(begin).Seconds())
		if err := endAll(s); err != nil {
			t.Fatal(err)
		}
	}
	b.add(harness.Row{What: fmt.Sprintf("two of three killed to first new artifact committed by the survivor, s, p50 of %d", rounds), Peer: nil, Mirror: took, Aim: harness.LessThan(15 * 60)})
	b.add(harness.Row{What: "of that, the command that recovers it, s", Peer: nil, Mirror: command, Aim: harness.LessThan(60)})
}
