//go:build long

package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// The first restore is on a node that has missed a revocation, and the test follows its advice.
func TestRestoreOfThreeNodesKeepsRevocationAndLedgers(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	lib, backup := s.Add("example.com/lib@v1.0.0\n"), filepath.Join(s.Dir, "backup")
	s.StartNodes()
	s.WaitVoters(3)
	behind, newest, other := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	for _, n := range s.Nodes {
		s.WantStatus(n.Process, zipAt(lib), 200)
	}
	s.MustRun(s.ArgsFor(newest, "token", "add", "leaked", "--read", "*")...)
	s.WaitInSync()
	s.MustRun(s.ArgsFor(newest, "backup", backup)...)

	s.MustStop(behind.Process)
	wantFailure(s.Site, "not yet in force on 1 node", s.ArgsFor(newest, "token", "revoke", "leaked")...)
	s.MustStop(other.Process)
	s.MustStop(newest.Process)
	deleteLedgerCopies(t, s.Cluster)

	s.WantContains(s.MustRun(restoreArgs(s.Site, backup, behind.Dir, "--replace")...),
		"If its last entry is after term", "cluster reset --keep-blobs --force here")
	s.WantContains(s.MustRun(restoreArgs(s.Site, backup, newest.Dir, "--replace")...), "token revoked: leaked")
	s.MustRun("cluster", "reset", "--keep-blobs", "--force", "--yes", "--data-dir", behind.Dir)
	s.WantContains(s.MustRun("cluster", "reset", "--keep-blobs", "--yes", "--data-dir", other.Dir),
		"after a restore or recovery on another node:\n  start that node")

	lateLedger := filepath.Join(s.Dir, "ledger")
	if err := os.Rename(filepath.Join(other.Dir, "ledger"), lateLedger); err != nil {
		t.Fatal(err)
	}
	s.StartNodes(newest)
	s.StartNodes(behind, other)
	s.WaitVoters(3)
	wantFailure(s.Site, "clients may be missing", s.ArgsFor(behind, "who", lib.Path)...)

	s.MustRun(s.ArgsFor(other, "import", lateLedger)...)
	s.WantContains(s.MustRun(s.ArgsFor(behind, "who", lib.Path, "--json")...), `"count": 3`)
}
