//go:build slow

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"testing"

	"filippo.io/age"

	"modmirror/cmd/e2e/harness"
)

// Each kind of backup has the downloads of all nodes, and the last release restores it all the same.
func TestLedgerInBackupsWithRelease(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	old, lib := releaseSite(s.Site, harness.LastRelease), s.Add("example.com/lib@v1.0.0\n")
	_, reach := servedBucket(t)
	s.StartNodes()
	s.WaitVoters(3)
	for _, n := range s.Nodes {
		s.WantStatus(n.Process, zipAt(lib), http.StatusOK)
	}

	id, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	encrypt := []string{"--recipient", id.Recipient().String()}
	decrypt := []string{"--identity", s.Write("key.txt", id.String()+"\n")}
	backups := []struct {
		to              string
		backup, restore []string
	}{
		{to: filepath.Join(s.Dir, "plain")},
		{to: filepath.Join(s.Dir, "plain.tar")},
		{to: filepath.Join(s.Dir, "sealed"), backup: encrypt, restore: decrypt},
		{to: filepath.Join(s.Dir, "sealed.tar.age"), backup: encrypt, restore: decrypt},
		{to: "s3://test/plain", backup: reach, restore: reach},
		{to: "s3://test/sealed", backup: slices.Concat(reach, encrypt), restore: slices.Concat(reach, decrypt)},
	}
	for _, b := range backups {
		s.MustRun(s.ArgsFor(s.Nodes[0], append([]string{"backup", b.to}, b.backup...)...)...)
	}
	for _, n := range s.Nodes {
		s.MustStop(n.Process)
	}

	for i, b := range backups {
		old.MustRun(restoreArgs(old, b.to, filepath.Join(s.Dir, fmt.Sprint("old", i)), b.restore...)...)

		s.Data = filepath.Join(s.Dir, fmt.Sprint("new", i))
		s.WantContains(s.MustRun(restoreArgs(s.Site, b.to, s.Data, b.restore...)...), "the download history up to")
		p := s.Site.Start()
		out, _ := s.Site.RunWithExitCode("who", lib.Path, "--json", "--data-dir", s.Data)
		s.WantContains(out, `"count": 3`, "clients may be missing")
		s.MustStop(p)
	}
}

func TestLedgerCountsStayExactWithRelease(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	old, lib := releaseSite(s.Site, harness.LastRelease), s.Add("example.com/lib@v1.0.0\n")
	runRelease(s.Cluster, old.Bin)

	downloads := 0
	downloadEverywhere := func() {
		t.Helper()
		for _, n := range s.Nodes {
			s.WantStatus(n.Process, zipAt(lib), http.StatusOK)
			downloads++
		}
		for _, n := range s.Nodes {
			s.WantContains(s.MustRun(s.ArgsFor(n, "who", lib.Path, "--json")...), fmt.Sprintf(`"count": %d`, downloads))
		}
	}

	downloadEverywhere()
	for _, bin := range []string{s.Bin, old.Bin, s.Bin} {
		for _, n := range s.Nodes {
			replaceBinary(s.Cluster, n, bin)
			downloadEverywhere()
		}
	}

	// A backup brings the copies of its node up to date.
	leader := s.WaitLeader()
	lost := s.Nodes[(slices.Index(s.Nodes, leader)+1)%3]
	s.MustRun(s.ArgsFor(leader, "backup", filepath.Join(s.Dir, "backup"))...)
	lost.Kill()
	s.WantContains(s.MustRun(s.ArgsFor(leader, "cluster", "remove", lost.Name, "--yes")...), "history of "+lost.Name+" up to")

	// The node returns with its ledger, which the leader has too.
	s.MustRun("cluster", "reset", "--keep-blobs", "--yes", "--data-dir", lost.Dir)
	s.StartNodes(lost)
	s.WaitVoters(3)
	downloadEverywhere()
}
