//go:build long

package e2e

import (
	"path/filepath"
	"testing"

	"modmirror/cmd/e2e/harness"
)

func TestRestoreBesideRunningNodeKeepsItsRevocations(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	s.StartNodes()
	s.WaitVoters(3)
	node, backup := s.WaitLeader(), filepath.Join(s.Dir, "backup.tar")
	s.MustRun(s.ArgsFor(node, "token", "add", "leaked", "--read", "github.com/acme")...)
	s.MustRun(s.ArgsFor(node, "backup", backup)...)
	s.MustRun(s.ArgsFor(node, "token", "revoke", "leaked")...)

	out := s.MustRun(restoreArgs(s.Cluster.Site, backup, t.TempDir(), "--cluster-token-file", s.Token)...)
	if !harness.HasLine(out, "kept from node", "token revoked: leaked") {
		t.Errorf("the restore does not keep the revocation:\n%s", out)
	}
}
