//go:build long

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// A mirror that speaks TLS with clients is found by the commands on its machine, followed by another mirror, and used by the go command.
func TestListenTLS(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.AddTestModules()
	ca := harness.NewAuthority(t, m.Dir)
	ca.Issue("public", time.Now().Add(time.Hour))
	certificate := []string{"--listen-cert", filepath.Join(m.Dir, "public.pem"), "--listen-key", filepath.Join(m.Dir, "public.key")}
	p := m.serveTLS(ca, "a", certificate...)
	const quote = "example.com/quote@v1.2.0"
	if _, err := harness.BodyOf(p.HTTP(), p.URL+"/example.com/quote/@v/v1.2.0.zip"); err != nil {
		t.Fatal(err)
	}
	waitLogContains(t, p, "url="+p.URL)
	m.wantSuccess("1 module versions", "status")
	m.wantSuccess("", "status", "--ready")
	m.wantSuccess("PROVEN", "prove", quote, "--sumdb", m.DB.Key())
	m.wantFailure("is not trusted here", "status", "--server", p.URL)
	m.wantFailure("write https:// in place of http://", "status", "--server", strings.Replace(p.URL, "https", "http", 1))

	trusting := func(dir, name string, args ...string) string {
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Env = dir, append(m.env(), "SSL_CERT_FILE="+filepath.Join(m.Dir, "ca.pem"), "GOPATH="+filepath.Join(m.Dir, "gopath"),
			"GOFLAGS=-modcacherw", "GOENV=off", "GOTOOLCHAIN=local", "GOPROXY="+p.URL, "GOSUMDB="+m.DB.Key(), "GOPRIVATE=", "GONOSUMDB=", "GONOPROXY=")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("%s %q: %v\n%s", name, args, err, out)
		}
		return string(out)
	}
	trusting(m.elsewhere, m.Bin, "status", "--server", p.URL)
	trusting(m.elsewhere, "go", "mod", "download", quote)
	out := trusting(m.elsewhere, m.Bin, "follow", p.URL, "--once", "--data-dir", "copy", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--sumdb", m.DB.Key())
	if !strings.Contains(out, "complete through") {
		t.Errorf("follow --once of a mirror with TLS:\n%s", out)
	}
}

// While the mirror is stopped, any local user can listen on its port. A command does not send its
// token to such a server.
func TestStrangerAtThePort(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	asked := make(chan string, 1)
	stranger := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { asked <- r.Header.Get("Authorization") }))
	stranger.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	stranger.StartTLS()
	defer stranger.Close()
	for name, text := range map[string]string{
		"token":  "mmt_secret",
		"config": "listen: " + stranger.Listener.Addr().String() + "\nlisten-cert: a.pem\nlisten-key: a.key\n",
	} {
		if err := os.WriteFile(filepath.Join(m.Dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	m.wantFailure("is not trusted here", "status", "--config", filepath.Join(m.Dir, "config"), "--token-file", filepath.Join(m.Dir, "token"))
	if len(asked) > 0 {
		t.Errorf("a stranger was sent %q", <-asked)
	}
}

// serveTLS is serve for a node whose public port has a certificate of ca.
func (m *bareMachine) serveTLS(ca *harness.Authority, name string, args ...string) *harness.Process {
	m.T.Helper()
	addr, err := harness.FreeAddress()
	if err != nil {
		m.T.Fatal(err)
	}
	args = append([]string{"--data-dir", name + "-data", "--drain-delay", "0s", "--upstream", m.Upstream.URL(), "--sumdb", m.DB.Key()}, args...)
	p, err := harness.Launch(m.Bin, m.Dir, filepath.Join(m.Dir, name+".log"), addr, m.env(), args)
	if err != nil {
		m.T.Fatal(err)
	}
	m.T.Cleanup(p.Kill)
	roots := x509.NewCertPool()
	roots.AddCert(ca.Cert)
	p.URL = "https://" + addr
	p.Client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	if err := p.WaitReady(30 * time.Second); err != nil {
		m.T.Fatal(err)
	}
	return p
}
