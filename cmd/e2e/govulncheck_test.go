//go:build govulncheck

package e2e

import (
	"archive/zip"
	"bytes"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// Both recipes of docs/scanners-and-bots.md work with the real program.
func TestGovulncheck(t *testing.T) {
	s := harness.NewCompany(t, 0)
	lib, shop := s.AddPublic("lib"), s.AddPrivate("shop")
	p := s.Start(s.PrivateFlag(), vulnDBFlag(s), "--require-login")
	s.WaitStatus(p, "/vulndb/index/db.json", http.StatusOK)
	ci := harness.CompanyLogin(p, s.AddReadToken("ci", shop.Path))

	s.Write("go.mod", "module app\n\ngo 1.24\n\nrequire "+lib.Path+" v1.0.0\nrequire "+shop.Path+" v1.0.0\n")
	s.Write("app.go", "package app\n\nimport _ \""+lib.Path+"\"\nimport _ \""+shop.Path+"\"\n")
	scan := func(database, want string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), os.Getenv("GOVULNCHECK"), "-db", database, "-scan", "package", ".")
		cmd.Dir = s.Dir
		cmd.Env = append(s.Env(), "GOPROXY="+s.Upstream.URL()+","+s.Vault.URL(), "GOSUMDB=off", "GOTOOLCHAIN=local",
			"GOFLAGS=-mod=mod -modcacherw", "GO_TELEMETRY_CHILD=2") // no child process outlives the test

		const hasFindings = 3
		if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != hasFindings || namedAdvisories(out) != want {
			t.Errorf("govulncheck -db %s: %v, want %s:\n%s", database, err, want, out)
		}
	}

	scan(p.URL+"/vulndb", publicAdvisory)

	dir := filepath.Join(s.Dir, "vulndb")
	_, body, _ := harness.Fetch(ci.URL + "/vulndb/vulndb.zip")
	z, err := zip.NewReader(bytes.NewReader(body), int64(len(body)))
	if err == nil {
		err = os.CopyFS(dir, z)
	}
	if err != nil {
		t.Fatal(err)
	}
	scan("file://"+dir, publicAdvisory+" "+companyAdvisory+" "+shopAdvisory)
}
