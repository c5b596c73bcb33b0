package main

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
)

// A mirror that speaks TLS with clients is found by the commands on its machine, followed by another mirror, and used by the go command.
func TestListenTLS(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.load()
	ca := newAuthority(t, m.dir)
	ca.issue("public", time.Now().Add(time.Hour))
	certificate := []string{"--listen-cert", filepath.Join(m.dir, "public.pem"), "--listen-key", filepath.Join(m.dir, "public.key")}
	p := m.serveTLS(ca, "a", certificate...)
	const quote = "example.com/quote@v1.2.0"
	if _, err := bodyOf(p.http(), p.url+"/example.com/quote/@v/v1.2.0.zip"); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(p.output(), "url="+p.url) {
		t.Errorf("the log does not say that it serves at %s:\n%s", p.url, p.output())
	}
	m.prints(true, "1 module versions", "status")
	m.prints(true, "", "status", "--ready")
	m.prints(true, "PROVEN", "prove", quote, "--sumdb", m.db.Key())
	m.prints(false, "is not trusted here", "status", "--server", p.url)
	m.prints(false, "write https:// in place of http://", "status", "--server", strings.Replace(p.url, "https", "http", 1))

	trusting := func(dir, name string, args ...string) string {
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Env = dir, append(m.env(), "SSL_CERT_FILE="+filepath.Join(m.dir, "ca.pem"), "GOPATH="+filepath.Join(m.dir, "gopath"),
			"GOFLAGS=-modcacherw", "GOENV=off", "GOTOOLCHAIN=local", "GOPROXY="+p.url, "GOSUMDB="+m.db.Key(), "GOPRIVATE=", "GONOSUMDB=", "GONOPROXY=")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("%s %q: %v\n%s", name, args, err, out)
		}
		return string(out)
	}
	trusting(m.elsewhere, m.bin, "status", "--server", p.url)
	trusting(m.elsewhere, "go", "mod", "download", quote)
	out := trusting(m.elsewhere, m.bin, "follow", p.url, "--once", "--data-dir", "copy", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--sumdb", m.db.Key())
	if !strings.Contains(out, "complete through") {
		t.Errorf("follow --once of a mirror with TLS:\n%s", out)
	}
}

// While the mirror is stopped, anybody on the machine can listen at its port. Such a server does not get the token of a command.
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
		if err := os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	m.prints(false, "is not trusted here", "status", "--config", filepath.Join(m.dir, "config"), "--token-file", filepath.Join(m.dir, "token"))
	if len(asked) > 0 {
		t.Errorf("a stranger was sent %q", <-asked)
	}
}

// serveTLS is serve for a node whose public port has a certificate of ca.
func (m *bareMachine) serveTLS(ca *authority, name string, args ...string) *process {
	m.t.Helper()
	addr, err := freeAddress()
	if err != nil {
		m.t.Fatal(err)
	}
	args = append([]string{"--data-dir", name + "-data", "--drain-delay", "0s", "--upstream", m.up.URL(), "--sumdb", m.db.Key()}, args...)
	p, err := launch(m.bin, m.dir, filepath.Join(m.dir, name+".log"), addr, m.env(), args)
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(p.kill)
	roots := x509.NewCertPool()
	roots.AddCert(ca.cert)
	p.url = "https://" + addr
	p.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	if err := p.waitReady(30 * time.Second); err != nil {
		m.t.Fatal(err)
	}
	return p
}

// Modmirror cluster local asks its nodes in the way that their settings say.
func TestSpeaksTLS(t *testing.T) {
	file := filepath.Join(t.TempDir(), "modmirror.yaml")
	if err := os.WriteFile(file, []byte("listen-cert: a.pem\nlisten-key: a.key\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args []string
		want bool
	}{
		{nil, false},
		{[]string{"--offline", "--listen-cert", "a.pem", "--listen-key=a.key"}, true},
		{[]string{"--config", file}, true},
		{[]string{"--no-such-flag"}, false},
	} {
		if got := settingsOfNodes(c.args).ListenCert != ""; got != c.want {
			t.Errorf("TLS with %q = %v, want %v", c.args, got, c.want)
		}
	}
}
