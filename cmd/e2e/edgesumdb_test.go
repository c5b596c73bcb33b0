//go:build long

package e2e

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/sumdb/own"
)

// newSigningOffice is a branch office whose centre has an own checksum database.
func newSigningOffice(t *testing.T, read string) (o *branchOffice, edge *harness.Process) {
	o = newBranchOffice(t, read)
	o.MustStop(o.centre)
	o.startCentre(o.KeyFlag())
	o.WaitTreeSize(o.centre)
	return o, o.startEdge()
}

func lookupAt(database string, m module.Version) string { return database + "/lookup/" + m.String() }

func TestEdgeAnswersForTheOwnSumDBAsTheCentre(t *testing.T) {
	t.Parallel()
	o, edge := newSigningOffice(t, "*")
	public, secret, open := o.AddPublic("lib"), o.AddPrivate("lib"), o.AddPrivate("open/lib")
	const db = harness.CompanyDB
	paths := []string{db + "/supported", lookupAt(db, public), lookupAt(db, secret), lookupAt(db, open),
		db + "/lookup/example.com/none@v1.0.0", db + "/lookup/" + secret.Path + "@v1.9.9", db + "/lookup/example.com/lib@latest",
		"/cached-only" + lookupAt(db, o.AddPublic("unasked")), "/sumdb/unknown.example/latest", db + "/other",
		db + "/tile/8/0/000.p/2", db + "/tile/8/0/000.p/200", db + "/tile/8/data/000.p/2", db + "/tile/8/x"}
	for _, right := range []string{"*", harness.CompanyHost, "other.example", ""} {
		atCentre, atEdge := o.centre, edge
		if right != "" {
			token := o.AddReadToken("reads-"+strings.Replace(right, "*", "all", 1), right)
			atCentre, atEdge = harness.CompanyLogin(atCentre, token), harness.CompanyLogin(atEdge, token)
		}
		for _, path := range paths {
			got, body := o.Get(atEdge, path)
			if want, _ := o.Get(atCentre, path); got != want {
				t.Errorf("%s with the right %q: %d %q, want %d", path, right, got, body, want)
			}
		}
	}
	o.WantResponse(edge, "/v1/setup", http.StatusOK, o.Key.Verifier)
	poll.WaitFor(t, "the centre's checkpoint at the edge", func() bool {
		_, got := o.Get(edge, db+"/checkpoint")
		return got == o.WantStatus(o.centre, db+"/checkpoint", http.StatusOK)
	})

	next, err := own.CreateKey("sum2.company.test", filepath.Join(o.Dir, "next.key"), "")
	if err != nil {
		t.Fatal(err)
	}
	o.MustStop(o.centre)
	o.startCentre(o.KeyFlag(), "--own-sumdb-key-file", next.File)
	o.WaitStatus(edge, lookupAt("/sumdb/"+next.Name, public), http.StatusOK)
	o.runAtCentre("sumdb", "retire", harness.CompanyName, "--yes")
	o.WantResponse(edge, lookupAt(db, o.AddPublic("newer")), http.StatusForbidden, "go env -w GOSUMDB="+next.Verifier)
	o.cut()
	o.WantResponse(edge, lookupAt(db, public), http.StatusOK, o.Record(public))
	o.WantStatus(edge, lookupAt("/sumdb/"+next.Name, o.AddPublic("late")), http.StatusServiceUnavailable)
}

// The centre's data directory is rolled back, and the note of its last head is lost too.
func TestEdgeRefusesAForkedCentre(t *testing.T) {
	t.Parallel()
	o, edge := newSigningOffice(t, harness.CompanyHost)
	first, second := o.AddPublic("first"), o.AddPublic("second")
	snapshot := filepath.Join(o.Dir, "snapshot")
	o.MustStop(o.centre)
	if err := os.CopyFS(snapshot, os.DirFS(o.Data)); err != nil {
		t.Fatal(err)
	}
	o.startCentre(o.KeyFlag())
	o.WaitStatus(edge, lookupAt(harness.CompanyDB, first), http.StatusOK)

	o.MustStop(o.centre)
	marks, _ := filepath.Glob(filepath.Join(o.Dir, "*.head"))
	if err := errors.Join(os.RemoveAll(o.Data), os.Rename(snapshot, o.Data), os.Remove(marks[0])); err != nil {
		t.Fatal(err)
	}
	o.startCentre(o.KeyFlag())
	o.WaitStatus(edge, lookupAt(harness.CompanyDB, second), http.StatusForbidden)
	o.WantResponse(edge, lookupAt(harness.CompanyDB, second), http.StatusForbidden, "has signed two histories")
	o.WantResponse(edge, lookupAt(harness.CompanyDB, first), http.StatusOK, o.Record(first))
	poll.WaitFor(t, "the problem in the edge's metrics", func() bool {
		return strings.Contains(o.WantStatus(edge, "/metrics", http.StatusOK),
			`modmirror_problems{kind="own-sumdb-fork"} 1`)
	})
}
