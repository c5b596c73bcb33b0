//go:build long

package e2e

import (
	"net/http"
	"path/filepath"
	"testing"

	"modmirror/cmd/e2e/harness"
)

func TestRestoreBesideRunningNodeKeepsItsRevocations(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	s.AddTestModules()
	p := s.Start()
	s.WantStatus(p, "/example.com/hello/@v/v1.0.0.mod", http.StatusOK)
	s.MustRun("token", "add", "leaked", "--read", "github.com/acme", "--data-dir", s.Data)
	s.MustRun("backup", "backup.tar", "--data-dir", s.Data)
	s.MustRun("token", "revoke", "leaked", "--data-dir", s.Data)

	out := s.MustRun(restoreArgs(s, "backup.tar", filepath.Join(s.Dir, "beside"))...)
	if !harness.HasLine(out, "kept from node", "token revoked: leaked") {
		t.Errorf("the restore does not keep the revocation:\n%s", out)
	}
}
