//go:build slow

package e2e

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/replicate/catalog"
)

// newOfficeOf returns a branch office whose centre runs bin, and has an own checksum database. The
// commands of the office run bin too.
func newOfficeOf(t *testing.T, bin string) *branchOffice {
	t.Helper()
	o := newBranchOffice(t, harness.CompanyHost)
	o.MustStop(o.centre)

	o.Bin, o.Data = bin, filepath.Join(o.Dir, "centre")
	o.startCentre(o.KeyFlag())
	o.WaitTreeSize(o.centre)
	o.newToken("office", harness.CompanyHost)
	return o
}

// startEdgeOf starts an edge that runs bin.
func (o *branchOffice) startEdgeOf(bin string) *harness.Process {
	o.T.Helper()
	defer func(centre string) { o.Bin = centre }(o.Bin)
	o.Bin = bin
	return o.startEdge()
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

// releaseBinaries returns modmirror of a release, and of this tree.
func releaseBinaries(t *testing.T) (old, current string) {
	t.Helper()
	s := harness.NewSite(t)
	return releaseSite(s, harness.LastRelease).Bin, s.Bin
}

// An edge is upgraded while its centre is away. It has the files, rules and tokens of the old edge,
// and later sends the ledger rows that the old edge could not send.
func TestEdgeDirectoryOfRelease(t *testing.T) {
	t.Parallel()
	old, current := releaseBinaries(t)
	o := newOfficeOf(t, old)
	modules := addRuledModules(o.Company)
	token, unsent := o.AddReadToken("builder", harness.CompanyHost), o.AddReadToken("latecomer", harness.CompanyHost)

	edge := o.startEdgeOf(old)
	modules.fetch(harness.CompanyLogin(edge, token))
	o.WantStatus(harness.CompanyLogin(edge, token), companyLookup(modules.private), http.StatusOK)
	o.WantStatus(harness.CompanyLogin(edge, unsent), modAt(modules.private), http.StatusOK)
	modules.refuse(o.Site)
	o.WaitStatus(edge, zipAt(modules.removed), http.StatusForbidden)
	// The third release loses rules that are only in memory when it stops.
	o.WaitFor("removal in the edge's catalog", func() bool {
		return strings.Contains(harness.ReadFile(t, filepath.Join(o.dir, catalog.Name)), "licence")
	}, edge.Output)
	o.cut()
	o.WantStatus(harness.CompanyLogin(edge, unsent), zipAt(modules.public), http.StatusOK)
	o.MustStop(edge)

	edge = o.startEdgeOf(current)
	modules.check(edge, token)
	o.WantResponse(harness.CompanyLogin(edge, token), companyLookup(modules.private), http.StatusOK,
		o.Record(modules.private))

	o.connect()
	o.WaitStatus(edge, "/readyz?writes", http.StatusOK)
	o.MustStop(edge) // it sends its ledger when it stops
	o.waitLedger(modules.public.String(), "latecomer")
}

// Edges and centres may be upgraded in any order. Rights, rules and the ledger cross the link.
func TestEdgeLinkWithRelease(t *testing.T) {
	t.Parallel()
	old, current := releaseBinaries(t)
	for _, tt := range []struct{ name, centre, edge string }{
		{"old edge", current, old},
		{"old centre", old, current},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			o := newOfficeOf(t, tt.centre)
			modules := addRuledModules(o.Company)
			token := o.AddReadToken("builder", harness.CompanyHost)
			stranger := o.AddReadToken("stranger", "other.example")
			edge := o.startEdgeOf(tt.edge)
			reader := harness.CompanyLogin(edge, token)

			modules.fetch(reader)
			o.WantStatus(harness.CompanyLogin(edge, stranger), zipAt(modules.private), http.StatusForbidden)
			o.WantResponse(reader, companyLookup(modules.private), http.StatusOK, o.Record(modules.private))

			modules.refuse(o.Site)
			o.WaitStatus(edge, zipAt(modules.removed), http.StatusForbidden)
			modules.check(edge, token)

			o.runAtCentre("token", "revoke", "builder")
			o.WaitStatus(reader, zipAt(modules.private), http.StatusUnauthorized)

			o.MustStop(edge) // it sends its ledger when it stops
			o.waitLedger(modules.private.String(), "builder")
		})
	}
}
