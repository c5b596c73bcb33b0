//go:build long

package e2e

import (
	"net/http"
	"path/filepath"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/sumdb/sumdbtest"
)

// A mirror stores legacy records if --sumdb names the private checksum database of an older mirror.
func TestDrillAcceptsLegacyRecords(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	m := s.Upstream.Add(harness.CompanyArchive("example.com/lib"))
	zip, mod := s.Upstream.Sums(m)
	s.DB.AddText(m, sumdbtest.Text(m, zip, mod)+"sum.golang.org 7 9\n")
	s.WantStatus(s.Start(), zipAt(m), http.StatusOK)

	dir := filepath.Join(s.Dir, "backup")
	backUp(s, dir, "--data-dir", s.Data)
	s.MustRun("restore", "--check", dir, "--sumdb", s.DB.Key())
}
