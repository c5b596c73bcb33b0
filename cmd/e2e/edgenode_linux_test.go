//go:build long

package e2e

import (
	"net/http"
	"path/filepath"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// An edge on a full disk serves what it has, obeys new rules, and recovers without a restart.
func TestEdgeOnAFullDisk(t *testing.T) {
	t.Parallel()
	disk := newSmallDisk(t, 192)
	o := newBranchOffice(t, harness.CompanyHost)
	o.dir = filepath.Join(disk.dir, "data")
	stored, denied, later := o.AddPublic("stored"), o.AddPublic("denied"), o.AddPublic("later")
	edge := o.startEdge()
	o.WantStatus(edge, zipAt(stored), http.StatusOK)
	o.WantStatus(edge, zipAt(denied), http.StatusOK)

	disk.fill(0)
	o.WaitStatus(edge, "/readyz?writes", http.StatusServiceUnavailable)
	o.WantStatus(edge, zipAt(later), http.StatusServiceUnavailable)
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", "rules: [{deny: example.com/denied}]"))
	o.WaitStatus(edge, zipAt(denied), http.StatusForbidden)
	o.WantStatus(edge, zipAt(stored), http.StatusOK)

	disk.drain()
	o.WaitStatus(edge, zipAt(later), http.StatusOK)
	o.WantStatus(edge, zipAt(denied), http.StatusForbidden)
}
