//go:build browser

package browser

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/ledger"
)

// The pages name the edge of a download, name no revoked token, and tell an admin of hidden dependents.
func TestBrowserDownloadsAndDependents(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	lib := s.Add("example.com/lib@v1.0.0\n-- go.mod --\nmodule example.com/lib\n")
	later := s.Add("example.com/later@v1.0.0\n-- go.mod --\nmodule example.com/later\n")
	app := s.AddPrivate("team/app")
	app = s.Vault.Add(app.Path + "@v1.1.0\n-- go.mod --\nmodule " + app.Path + "\nrequire example.com/lib v1.0.0\n")

	if err := os.MkdirAll(s.Data, 0o700); err != nil {
		t.Fatal(err)
	}
	downloads, now := ledger.Open(ledger.Config{Dir: filepath.Join(s.Data, "ledger")}), time.Now()
	row := ledger.Row{Client: "token remote", Module: lib.Path, Version: lib.Version, First: now, Last: now, Count: 1}
	if err := downloads.Receive(t.Context(), "berlin", "INSTANCE1", []ledger.Row{row}); err != nil {
		t.Fatal(err)
	}
	if err := downloads.Cover(t.Context()); err != nil { // waits for the files
		t.Fatal(err)
	}
	downloads.Close()

	p := s.Start(s.PrivateFlag())
	ci := harness.CompanyLogin(p, s.AddReadToken("ci", "*"))
	for _, path := range []string{harness.ArtifactPath(app, artifact.Mod), harness.ArtifactPath(lib, artifact.Zip)} {
		s.WantStatus(ci, path, http.StatusOK)
	}
	s.MustRun("token", "revoke", "ci", "--data-dir", s.Data)
	s.WantStatus(ci, harness.ArtifactPath(later, artifact.Zip), http.StatusOK)

	b := newBrowser(t)
	b.open(p.URL + "/admin/")
	b.submit("token", strings.TrimSpace(s.MustRun("token", "add", "ops", "--admin", "--data-dir", s.Data)))
	b.waitText("Needs attention")

	b.open(p.URL + "/dependents/" + lib.Path)
	b.says("main", "This list omits 1 private module", "token remote at the edge berlin")
	b.wantAccessible("hidden-dependents")

	b.open(p.URL + "/admin/ledger?q=" + lib.Path)
	b.says("main", "token remote at the edge berlin", "token ci")

	b.open(p.URL + "/admin/ledger?q=" + later.Path)
	b.says("main table", "127.0.0.1")

	b.open(p.URL + "/admin/policy")
	b.submit("text", "rules: [{deny: example.com/lib}]")
	b.waitText("token remote at the edge berlin")
}
