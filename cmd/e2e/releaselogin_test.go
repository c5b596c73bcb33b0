//go:build slow

package e2e

import (
	"context"
	"encoding/pem"
	"errors"
	"io/fs"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// A developer logs in with a release, and then installs this tree. The go command still gets the
// token, and logout revokes it and restores the settings.
func TestLoginOfRelease(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	old := releaseSite(s.Site, harness.LastRelease)
	p := s.Start(s.KeyFlag(), s.PrivateFlag())
	s.WaitTreeSize(p)
	pasted := s.AddReadToken("dev", harness.CompanyHost)

	// The go command sends tokens over HTTPS only.
	target, _ := url.Parse(p.URL)
	front := httptest.NewTLSServer(quietProxy(func() *url.URL { return target }))
	defer front.Close()
	ca := s.Write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})))

	// The laptop has a link in PATH, whose target changes with an upgrade.
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	modmirror := filepath.Join(t.TempDir(), "modmirror")
	install := func(bin string) {
		t.Helper()
		if err := errors.Join(os.RemoveAll(modmirror), os.Symlink(bin, modmirror)); err != nil {
			t.Fatal(err)
		}
	}
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Dir = s.Dir
		cmd.Env = append(s.Env(), "SSL_CERT_FILE="+ca, "GOFLAGS=-modcacherw",
			"PATH="+filepath.Dir(modmirror)+string(filepath.ListSeparator)+os.Getenv("PATH"))
		return cmd
	}
	run := func(name string, args ...string) string {
		t.Helper()
		out, err := command(name, args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s %q: %v\n%s", name, args, err, out)
		}
		return string(out)
	}

	run("go", "env", "-w", "GOPROXY=https://former.example.test", "GOPRIVATE="+harness.CompanyHost)
	settings := filepath.Join(s.Dir, ".config", "go", "env")
	before := harness.ReadFile(t, settings)
	install(old.Bin)
	s.ApproveLogin(command(modmirror, "login", front.URL, "--no-browser"), p, pasted)
	s.WantContains(harness.ReadFile(t, settings), "GOAUTH="+modmirror+" goauth", "GOPROXY="+front.URL)

	install(s.Bin)
	run("go", "mod", "download", s.AddPrivate("plans").String())
	s.WantContains(run(modmirror, "whoami"), front.URL, harness.CompanyHost)

	logins := filepath.Join(s.Dir, ".config", "modmirror", "logins.json")
	personalTokens := func() string { return s.MustRun("token", "list", "--kind", "personal", "--data-dir", s.Data) }
	s.WantContains(harness.ReadFile(t, logins), front.URL)
	s.WantContains(personalTokens(), "dev")

	run(modmirror, "logout")
	if after := harness.ReadFile(t, settings); after != before {
		t.Errorf("the settings after logout:\n%s\nwant:\n%s", after, before)
	}
	if _, err := os.Stat(logins); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("logins.json after logout: %v", err)
	}
	if list := personalTokens(); strings.Contains(list, "dev") {
		t.Errorf("logout has not revoked the token:\n%s", list)
	}
}
