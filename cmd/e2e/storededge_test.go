//go:build long

package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
)

// An edge, its primary mirror, and a laptop that has used the private checksum database at the edge.
var storedEdge = storedKind{
	name:   "edge",
	exists: fromLevel(levelOfBuckets),
	record: recordEdge,
	checks: map[string]storedCheck{"upgrade": checkEdge},
}

// An edge is upgraded while its primary mirror is away. It has the files, rules and tokens of the
// old edge, and later sends the ledger rows that the old edge could not send. The go command keeps
// its tree head and its GOSUMDB while legacy records are replaced.
func TestEdgeOfRelease(t *testing.T) {
	t.Parallel()
	storedEdge.testAllReleases(t)
}

// newCutOffice returns a branch office whose link leads nowhere yet. Its edge reads the file
// edge-token.
func newCutOffice(s *harness.Company) *branchOffice {
	o := &branchOffice{Company: s, dir: filepath.Join(s.Dir, "edge"), token: filepath.Join(s.Dir, "edge-token")}
	o.link = httptest.NewServer(quietProxy(func() *url.URL { return o.target.Load() }))
	s.T.Cleanup(o.link.Close)
	return o
}

func recordEdge(s *storedSite) {
	s.Bin, s.TempDir = s.old.Bin, s.old.TempDir
	o := newCutOffice(s.Company)
	o.startCentre(s.KeyFlag())
	s.WaitTreeSize(o.centre)

	read := []string{"--read", harness.CompanyHost, "--data-dir", s.Data}
	s.Write("edge-token", s.addToken("office", append(read, "--edge")...))
	s.notes.Token = s.addToken("builder", read...)
	unsent := s.addToken("latecomer", read...)

	edge, modules := o.startEdge(), addRuledModules(s.Company)
	modules.fetch(harness.CompanyLogin(edge, s.notes.Token))
	s.WantStatus(harness.CompanyLogin(edge, s.notes.Token), companyLookup(modules.private), http.StatusOK)
	s.WantStatus(harness.CompanyLogin(edge, unsent), modAt(modules.private), http.StatusOK)
	s.download(edge, modules.public)
	s.WantStatus(edge, companyLookup(s.AddPublic("looked-up")), http.StatusOK)
	s.notes.Records, s.notes.PublicRecords = 5, 4
	s.WaitSigned(o.centre, s.notes.Records)

	modules.refuse(s.old, "--data-dir", s.Data)
	s.WaitStatus(edge, zipAt(modules.removed), http.StatusForbidden)
	// The first release with edges loses rules that are only in memory when it stops.
	s.WaitFor("removal in the edge's catalog", func() bool {
		return strings.Contains(harness.ReadFile(s.T, filepath.Join(o.dir, catalog.Name)), "licence")
	}, edge.Output)

	o.cut()
	s.WantStatus(harness.CompanyLogin(edge, unsent), zipAt(modules.public), http.StatusOK)
	s.MustStop(edge)
	s.MustStop(o.centre)
}

func checkEdge(s *storedSite) {
	o, modules := newCutOffice(s.Company), ruledModulesOf(s.Company)
	edge := o.startEdge("--offline-tokens="+century, "--ledger-keep="+century)
	modules.check(edge, s.notes.Token)
	s.WantResponse(harness.CompanyLogin(edge, s.notes.Token), companyLookup(modules.private), http.StatusOK,
		s.Record(modules.private))
	s.reachNewestLevel(edge, "--data-dir", o.dir)

	o.startCentre(s.KeyFlag(), "--ledger-keep="+century)
	s.reachNewestLevel(o.centre, "--data-dir", s.Data)
	s.WaitSigned(o.centre, s.migratedRecords())
	lookedUp := firstVersion("example.com/looked-up")
	s.wantVerifiedByNewestClient(o.centre, modules.public, lookedUp)
	if got := s.DB.Count("lookup"); got != 0 {
		s.T.Errorf("the upgrade sent %d lookups to the public database, want 0", got)
	}

	s.WaitStatus(edge, "/readyz?writes", http.StatusOK)
	poll.WaitFor(s.T, "the edge has the current rules", func() bool { return o.status(edge).Centre.Current })
	later := s.AddPublic("later")
	s.download(edge, later)
	s.wantVerifiedByNewestClient(edge, modules.public, lookedUp, later)
	s.wantLaptopGetsNewRecord(edge)

	s.MustStop(edge) // it sends its ledger when it stops
	o.waitLedger(modules.public.String(), "latecomer")
}

// wantLaptopGetsNewRecord deletes the laptop's cached records, with the command of
// docs/troubleshooting.md. The next download must get a record of today's form.
func (s *storedSite) wantLaptopGetsNewRecord(p *harness.Process) {
	s.T.Helper()
	clean := exec.Command("sh", "-c", `rm -rf "$(GOTOOLCHAIN=local go env GOMODCACHE)/cache/download/sumdb"`)
	clean.Dir, clean.Env = s.Dir, append(s.Env(), "GOPATH="+s.file("gopath"))
	if out, err := clean.CombinedOutput(); err != nil {
		s.T.Fatalf("%v: %s", err, out)
	}

	lib := ruledModulesOf(s.Company).public
	s.download(p, lib)
	s.WantContains(harness.ReadFile(s.T, s.file("gopath/pkg/mod/cache/download"+companyLookup(lib))), "/modmirror.source ")
}

// waitLedger waits until the centre's ledger has a token's download of a version at the edge.
func (o *branchOffice) waitLedger(version, token string) {
	o.T.Helper()
	var out string
	o.WaitFor("ledger row at the centre", func() bool {
		out, _ = o.Site.RunWithExitCode("who", version, "--data-dir", o.Data)
		return harness.HasLine(out, token, "office")
	}, func() string { return out })
}
