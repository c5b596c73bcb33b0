//go:build long

package e2e

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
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

// A laptop's settings after modmirror login, and the node that has its token.
var storedLogin = storedKind{
	name:   "login",
	exists: fromLevel(levelOfBuckets),
	record: recordLogin,
	checks: map[string]storedCheck{"upgrade": checkLogin},
}

// A developer logs in with a release, and then installs this tree. The go command still gets the
// token, and logout revokes it and restores the settings.
func TestLoginOfRelease(t *testing.T) {
	t.Parallel()
	storedLogin.testAllReleases(t)
}

// The files that a login writes, below the home directory.
const (
	storedGoSettings = ".config/go/env"
	storedLogins     = ".config/modmirror/logins.json"
	storedNetrc      = ".netrc"
)

// loginLaptop has its home in the site's directory.
type loginLaptop struct {
	*storedSite
	url       string // of the mirror
	modmirror string // a link in PATH
}

func (s *storedSite) newLoginLaptop(p *harness.Process, bin string) loginLaptop {
	s.T.Helper()
	s.WaitTreeSize(p)

	// The go command sends tokens over HTTPS only.
	target, err := url.Parse(p.URL)
	s.must(err)
	front := httptest.NewTLSServer(quietProxy(func() *url.URL { return target }))
	s.T.Cleanup(front.Close)
	s.Write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})))

	l := loginLaptop{storedSite: s, url: front.URL, modmirror: s.file("bin/modmirror")}
	s.must(errors.Join(os.MkdirAll(s.file("bin"), 0o700), os.Symlink(bin, l.modmirror)))
	return l
}

func (l loginLaptop) command(name string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(l.T.Context(), 2*time.Minute)
	l.T.Cleanup(cancel)

	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = l.Dir
	cmd.Env = append(l.Env(), "SSL_CERT_FILE="+l.file("ca.pem"), "GOFLAGS=-modcacherw",
		"PATH="+l.file("bin")+string(filepath.ListSeparator)+os.Getenv("PATH"))
	return cmd
}

func (l loginLaptop) run(name string, args ...string) string {
	l.T.Helper()
	out, err := l.command(name, args...).CombinedOutput()
	if err != nil {
		l.T.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return string(out)
}

func (l loginLaptop) read(name string) string { return harness.ReadFile(l.T, l.file(name)) }

func recordLogin(s *storedSite) {
	p := s.old.Start(s.serveFlags()...)
	l := s.newLoginLaptop(p, s.old.Bin)
	pasted := s.addToken("dev", "--read", harness.CompanyHost, "--data-dir", s.Data)

	l.run("go", "env", "-w", "GOPROXY=https://former.example.test", "GOPRIVATE="+harness.CompanyHost)
	s.notes.GoSettings, s.notes.LoginURL = l.read(storedGoSettings), l.url
	login := l.command(l.modmirror, "login", l.url, "--no-browser", fmt.Sprintf("--expires=%dd", personalDays))
	s.ApproveLogin(login, p, pasted)
	s.WantContains(l.read(storedGoSettings), "GOPROXY="+l.url)

	s.MustStop(p)
	s.must(os.Remove(l.modmirror))
}

func checkLogin(s *storedSite) {
	l := s.newLoginLaptop(s.Start(s.serveFlags()...), s.Bin)

	// In this run, the mirror has another port, and the laptop another home.
	move := strings.NewReplacer(strings.TrimPrefix(s.notes.LoginURL, "https://"), strings.TrimPrefix(l.url, "https://"),
		s.notes.Dir, s.Dir)
	for _, name := range []string{storedGoSettings, storedLogins, storedNetrc} {
		if _, err := os.Stat(s.file(name)); name == storedNetrc && errors.Is(err, fs.ErrNotExist) {
			continue // the release has used the helper
		}
		s.Write(name, move.Replace(l.read(name)))
	}

	personalTokens := func() string { return s.MustRun("token", "list", "--kind", "personal", "--data-dir", s.Data) }
	isValid := s.lasts(personalDays)
	if isValid {
		l.run("go", "mod", "download", s.AddPrivate("plans").String())
		s.WantContains(l.run(l.modmirror, "whoami"), l.url, harness.CompanyHost)
		s.WantContains(personalTokens(), "dev")
	}

	l.run(l.modmirror, "logout")
	if got := l.read(storedGoSettings); got != s.notes.GoSettings {
		s.T.Errorf("the settings after logout:\n%s\nwant:\n%s", got, s.notes.GoSettings)
	}
	if _, err := os.Stat(s.file(storedLogins)); !errors.Is(err, fs.ErrNotExist) {
		s.T.Errorf("logins.json after logout: %v", err)
	}
	if list := personalTokens(); isValid && strings.Contains(list, "dev") {
		s.T.Errorf("logout has not revoked the token:\n%s", list)
	}
}
