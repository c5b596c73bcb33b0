//go:build slow

package e2e

import (
	"net/http"
	"path/filepath"
	"testing"

	"modmirror/cmd/e2e/harness"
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
func (o *branchOffice) startEdgeOf(bin string, args ...string) *harness.Process {
	o.T.Helper()
	defer func(centre string) { o.Bin = centre }(o.Bin)
	o.Bin = bin
	return o.startEdge(args...)
}

// Edges and centres may be upgraded in any order. Rights, rules and the ledger cross the link.
func TestEdgeLinkWithRelease(t *testing.T) {
	t.Parallel()
	old, current := harness.LastRelease.Build(t), harness.NewSite(t).Bin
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

			modules.refuse(o.Site, "--data-dir", o.Data)
			o.WaitStatus(edge, zipAt(modules.removed), http.StatusForbidden)
			modules.check(edge, token)

			if tt.centre == current { // it waits for the edge's confirmation
				o.runAtCentre("token", "edit", "builder", "--read", "other.example")
				o.WantStatus(reader, zipAt(modules.private), http.StatusForbidden)
			}
			o.runAtCentre("token", "revoke", "builder")
			o.WaitStatus(reader, zipAt(modules.private), http.StatusUnauthorized)

			o.MustStop(edge) // it sends its ledger when it stops
			o.waitLedger(modules.private.String(), "builder")
		})
	}
}
