//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/sumdb/own"
)

var storedNode = storedKind{
	name:   "node",
	record: recordNode,
	checks: map[string]storedCheck{"upgrade": checkNode, "backup": checkBackup, "import": checkImport},
}

// A single node of each release starts with this tree or is imported, and its backup can be restored.
func TestNodeOfRelease(t *testing.T) {
	t.Parallel()
	storedNode.testAllReleases(t)
}

func recordNode(s *storedSite) {
	// The commands of the first release do not find the port of a node.
	peer, err := harness.FreeAddress()
	s.must(err)

	p := s.old.Start(append(s.serveFlags(), "--peer-listen", peer)...)
	s.seedState(p, "--data-dir", s.Data)
	s.old.MustRun("backup", "backup", "--data-dir", s.Data, "--peer", peer)
	s.MustStop(p)
}

func checkNode(s *storedSite) {
	p := s.Start(s.serveFlags()...)
	s.wantSingleNode(p)
	s.wantBackupContinues("--data-dir", s.Data)

	s.MustStop(p)
	s.WantCleanFsck()
}

// wantBackupContinues adds a generation to the release's backup. Both generations must be good.
func (s *storedSite) wantBackupContinues(target ...string) {
	s.T.Helper()
	s.MustRun(append([]string{"backup", "backup"}, target...)...)

	generations, err := filepath.Glob(s.file("backup/generations/2*"))
	if err != nil || len(generations) != 2 {
		s.T.Fatalf("got the generations %q and %v, want two", generations, err)
	}
	for _, g := range generations {
		out, _ := s.RunWithExitCode("restore", "--check", s.file("backup"), "--generation", filepath.Base(g),
			"--sumdb", s.DB.Key())
		s.WantContains(out, "the backup is good")
	}
}

func checkBackup(s *storedSite) {
	s.Data = s.file("restored")
	s.MustRun("restore", "backup", "--sumdb", s.DB.Key(), "--data-dir", s.Data)

	// Without a bucket, a restore ends the name of the private checksum database.
	second, err := own.CreateKey("sum2.company.test", s.file("second.key"), "")
	s.must(err)
	p := s.Start(append(s.serveFlags(), "--own-sumdb-key-file", second.File)...)
	s.reachNewestLevel(p, "--data-dir", s.Data)
	s.wantContents(p, "--data-dir", s.Data)

	s.WaitStatus(p, "/sumdb/"+second.Name+"/latest", http.StatusOK)
	versions := []module.Version{ruledModulesOf(s.Company).public, s.AddPublic("later")}
	if s.has(levelOfTokens) {
		private := ruledModulesOf(s.Company).private
		s.WantResponse(harness.CompanyLogin(p, s.notes.Token), companyLookup(private), http.StatusOK, s.Record(private))
		versions = append(versions, s.AddPrivate("open/later"))
	}
	s.must(s.Laptop(p.URL, versions, "GOSUMDB="+second.Verifier).Download())

	s.MustStop(p)
	s.WantCleanFsck()
}

func checkImport(s *storedSite) {
	old := s.Data
	s.Data = s.file("new")
	flags := slices.DeleteFunc(s.serveFlags(), func(flag string) bool { return flag == s.KeyFlag() })
	p := s.Start(flags...)
	s.MustRun("import", old, "--data-dir", s.Data)

	modules := ruledModulesOf(s.Company)
	s.WantStatus(p, "/cached-only"+zipAt(modules.public), http.StatusOK)
	if !s.has(levelOfTokens) {
		return
	}

	reader := harness.CompanyLogin(p, s.AddReadToken("reader", harness.CompanyHost))
	s.WantStatus(reader, "/cached-only"+zipAt(modules.private), http.StatusOK)
	if s.has(levelOfUploads) {
		upload := uploadDataOf(s.Company, s.notes.Publisher)
		s.WantResponse(reader, zipAt(upload.uploaded), http.StatusOK, string(upload.zip()))
	}
}

var storedCluster = storedKind{
	name:   "cluster",
	nodes:  3,
	record: recordCluster,
	checks: map[string]storedCheck{"upgrade together": checkCluster},
}

// Three stopped nodes of each release are upgraded together.
func TestClusterOfRelease(t *testing.T) {
	t.Parallel()
	storedCluster.testAllReleases(t)
}

func recordCluster(s *storedSite) {
	// The nodes of a check have free ports, and first try these addresses. No other test uses them.
	for i, n := range s.Nodes {
		n.Peer = fmt.Sprintf("127.77.%d.%d:3001", slices.Index(harness.Releases, s.release), i+1)
		n.Bin = s.old.Bin
	}
	s.Source = append(s.Source, s.serveFlags()...)
	s.StartNodes()
	s.WaitVoters(3)

	first := s.Nodes[0]
	s.seedState(first.Process, s.ArgsFor(first)...)
	s.old.MustRun(s.ArgsFor(first, "backup", "backup")...)
	s.WaitInSync()
	for _, n := range s.Nodes {
		s.MustStop(n.Process)
	}
}

func checkCluster(s *storedSite) {
	s.Source = append(s.Source, s.serveFlags()...)
	s.StartNodes()
	s.WaitVoters(3)

	for _, n := range s.Nodes {
		s.reachNewestLevel(n.Process, s.ArgsFor(n)...)
		s.wantState(n.Process, s.ArgsFor(n)...)
		s.wantWrites(n.Process, "later-"+n.Name, s.ArgsFor(n)...)
	}
	s.WaitInSync()
	s.wantBackupContinues(s.ArgsFor(s.Nodes[2])...)
}
