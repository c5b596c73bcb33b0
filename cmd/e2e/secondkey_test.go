//go:build long

package e2e

import (
	"net/http"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/sumdb/sumdbtest"
)

// The checksum database adds keys after a version was stored. In an outage of the database, a go
// command that trusts only a new key verifies that version, wherever the mirror's data has gone.
func TestSecondKeyOfDatabaseReachesEveryCopy(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	g := airGap{o.Company}
	earlier := o.Add(harness.CompanyArchive("example.com/earlier"))
	download := func(t *testing.T, p *harness.Process) {
		t.Helper()
		if _, err := o.Download(p.URL, "module app\nrequire example.com/earlier v1.0.0\n"); err != nil {
			t.Error(err)
		}
	}
	download(t, o.centre)

	o.Client = append(o.Client, "GOSUMDB="+o.DB.AddKey())
	o.DB.Lie(sumdbtest.Lies{Junk: sumdbtest.LargeSignature(o.DB.Name(), 1)})
	later := o.Add(harness.CompanyArchive("example.com/later"))
	o.WantStatus(o.centre, zipAt(later), http.StatusOK)
	o.DB.Lie(sumdbtest.Lies{Down: true})

	o.Subtest("primary", func(t *testing.T) {
		download(t, o.centre)
		o.runAtCentre("prove", later.String(), "--sumdb", o.DB.Key())
	})

	o.Subtest("edge", func(t *testing.T) { download(t, o.startEdge()) })

	o.Subtest("follower", func(t *testing.T) {
		o.MustRun("follow", o.centre.URL, "--once", "--data-dir", g.file("follower"), "--sumdb", o.DB.Key(),
			"--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--drain-delay", "0s")
		follower, _ := g.startOffline("follower")
		download(t, follower)
	})

	o.Subtest("bundle", func(t *testing.T) {
		o.runAtCentre("export", g.file("bundle.tar"), earlier.String())
		inner, importBundle := g.startOffline("inner")
		g.Write("exporter.key", o.runAtCentre("signing-key"))
		importBundle(exitOK, g.file("bundle.tar"), g.keyFlag())
		download(t, inner)
	})

	o.Subtest("backup", func(t *testing.T) {
		o.runAtCentre("backup", g.file("backup"))
		o.MustRun("restore", g.file("backup"), "--data-dir", g.file("restored"), "--sumdb", o.DB.Key())
		restored, _ := g.startOffline("restored")
		download(t, restored)
	})
}
