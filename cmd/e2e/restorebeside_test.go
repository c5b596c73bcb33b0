//go:build long

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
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

// A node that has lost its disk starts another cluster, whose data the advised restore moves aside.
func TestAdvisedRestoreReplacesTheClusterOfAnEmptyNode(t *testing.T) {
	t.Parallel()
	r := newRestoreRun(t, firstSeedWithBucket)
	r.fetchPublic()
	r.upload()
	r.waitBucket()
	r.MustStop(r.node)
	if err := os.RemoveAll(r.Data); err != nil {
		t.Fatal(err)
	}

	r.start()
	r.fetchPublic()
	var status string
	r.WaitFor("the advice to restore", func() bool {
		status, _ = r.operate("status")
		return strings.Contains(status, "modmirror restore "+restoreBucket+" --replace")
	}, func() string { return status })
	r.MustStop(r.node)

	r.restore(restoreForm{}, restoreBucket)
	r.start()
	upload := r.uploads[0]
	r.WantResponse(harness.CompanyLogin(r.node, r.publisher), zipAt(upload.Version), http.StatusOK, string(upload.zip))
}
