//go:build slow

package e2e

import (
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/sumdb/own"
)

// wantVerifiedByNewestClient checks that x/mod's client accepts the records that p serves.
func wantVerifiedByNewestClient(s *harness.Company, p *harness.Process, versions ...module.Version) {
	s.T.Helper()
	for _, m := range versions {
		if err := newCompanyClient(s, []*harness.Process{p}, 1).verify(m); err != nil {
			s.T.Error(err)
		}
	}
}

// The go command keeps its tree head and its GOSUMDB through all steps.
func TestLegacyRecordsOfReleaseAreReplaced(t *testing.T) {
	t.Parallel()
	old, current := releaseBinaries(t, harness.EighthRelease)
	o := newOfficeOf(t, old)
	edge := o.startEdgeOf(old)
	stored, lookedUp, later := o.AddPublic("stored"), o.AddPublic("looked-up"), o.AddPublic("later")

	laptop := o.Laptop(edge.URL, nil)
	download := func(m module.Version) {
		t.Helper()
		if err := laptop.Run("mod download "+m.String(), "", "GOPROXY="+edge.URL); err != nil {
			t.Fatal(err)
		}
	}
	download(stored)
	o.WantStatus(edge, companyLookup(lookedUp), http.StatusOK)

	o.MustStop(o.centre)
	o.Bin = current
	o.startCentre(o.KeyFlag())
	o.WantContains(o.MustRun("status", "--data-dir", o.Data), "migration for newer Go releases: starts when")

	requests := o.DB.Count("lookup")
	o.runAtCentre("cluster", "finalize", "--yes")
	o.WaitSigned(o.centre, 4)
	wantVerifiedByNewestClient(o.Company, o.centre, stored, lookedUp)
	if got := o.DB.Count("lookup") - requests; got != 0 {
		t.Errorf("the migration sent %d lookups to the public database, want 0", got)
	}

	o.WaitStatus(edge, zipAt(later), http.StatusOK)
	download(later)

	o.MustStop(edge)
	edge = o.startEdgeOf(current)
	o.WaitStatus(edge, "/readyz?writes", http.StatusOK)
	poll.WaitFor(t, "the edge has the current rules", func() bool { return o.status(edge).Centre.Current })
	wantVerifiedByNewestClient(o.Company, edge, stored, lookedUp, later)

	// This is the command of docs/troubleshooting.md.
	clean := exec.Command("sh", "-c", `rm -rf "$(GOTOOLCHAIN=local go env GOMODCACHE)/cache/download/sumdb"`)
	clean.Dir, clean.Env = laptop.Home, append(o.Env(), "HOME="+laptop.Home)
	if out, err := clean.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	download(stored)
	cached := filepath.Join(laptop.Home, "go/pkg/mod/cache/download", companyLookup(stored))
	o.WantContains(harness.ReadFile(t, cached), "/modmirror.source ")
}

// The backup is at feature level 23, but the bucket has later records that need level 24.
func TestRestoreFromBeforeTheMigration(t *testing.T) {
	t.Parallel()
	b := newReleaseBucket(t, harness.EighthRelease)
	before := time.Now().Format(time.RFC3339Nano)
	p := b.Start(b.serve...)
	b.migrate(p)
	b.MustStop(p)

	p = b.restore("--at", before)
	b.checkOwnSumDB(p, b.records)
	wantVerifiedByNewestClient(b.Company, p, b.modules.public)
}

func TestLateRollbackAfterMigration(t *testing.T) {
	t.Parallel()
	testLateRollbackWithBucket(t, harness.EighthRelease)
}

// The steps are those of "Roll back" in docs/upgrade.md. The old release cannot read the migrated
// records, so it must sign nothing more under their name.
func testLateRollbackWithBucket(t *testing.T, commit string) {
	b := newReleaseBucket(t, commit)
	before, records := time.Now().Format(time.RFC3339Nano), b.records

	p := b.Start(b.serve...)
	b.migrate(p)
	b.WantStatus(p, zipAt(b.AddPublic("later")), http.StatusOK)
	b.WaitSigned(p, b.records+1)
	b.MustStop(p)

	b.Data = filepath.Join(b.Dir, "restored")
	old := releaseSite(t, b.Site, commit)
	old.MustRun(append([]string{"restore", "s3://test", "--at", before, "--sumdb", b.DB.Key(), "--data-dir", b.Data},
		b.reach...)...)
	status := func() string {
		out, _ := old.RunWithExitCode("status", "--data-dir", b.Data)
		return out
	}

	p = old.Start(b.serve...)
	b.WaitFor("refusal to sign", func() bool { return strings.Contains(status(), "damaged in the bucket") }, status)
	old.MustRun("sumdb", "retire", harness.CompanyName, "--yes", "--data-dir", b.Data)
	b.MustStop(p)

	key, err := own.CreateKey("sum2.company.test", filepath.Join(b.Dir, "second.key"), "")
	if err != nil {
		t.Fatal(err)
	}
	p = old.Start(append(b.serve, "--own-sumdb-key-file", key.File)...)
	laptop := b.Laptop(p.URL, []module.Version{b.modules.public, b.AddPrivate("open/fresh")}, "GOSUMDB="+key.Verifier)
	if err := laptop.Download(); err != nil {
		t.Error(err)
	}
	b.WantResponse(harness.CompanyLogin(p, b.token), companyLookup(b.modules.private), http.StatusOK,
		b.Record(b.modules.private))
	if got := b.WaitTreeSize(p); got != records {
		t.Errorf("the retired name has signed %d records, want the %d from before the upgrade", got, records)
	}

	drill := append([]string{"restore", "s3://test", "--check", "--sumdb", b.DB.Key()}, b.reach...)
	poll.WaitFor(t, "the old release is healthy, and owns the bucket", func() bool {
		_, code := old.RunWithExitCode(drill...)
		return code == 0 && regexp.MustCompile(`(?m)^health +ok`).MatchString(status())
	})
}
