//go:build signin

package signin

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oauth2-proxy/mockoidc"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// company has three nodes that need a login for everything. A balancer terminates TLS, and sends
// each request to the next node.
type company struct {
	*harness.Company
	provider *mockoidc.MockOIDC
	url      string // of the balancer, with a path prefix

	transport http.RoundTripper      // reaches the balancer
	cookie    atomic.Pointer[string] // the session cookie that a node has set last, as NAME=VALUE
	held      atomic.Pointer[heldForm]
}

const settings = `
private: [{match: %[1]s, upstream: %[2]q}]
oidc:
  - issuer: %[3]s
    client-id: %[4]q
    client-secret-file: %[5]s
    scopes: [groups]
    rules:
      - claims: {email: "*@example.com"}
        read: %[1]s/{groups}
      - claims: {groups: mirror-admins}
        admin: true
`

func newCompany(t *testing.T) *company {
	c := &company{Company: harness.NewCompany(t, 3)}
	var err error
	if c.provider, err = mockoidc.Run(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.provider.Shutdown() }) // the test may have stopped it
	config := c.Write("modmirror.yaml", fmt.Sprintf(settings, harness.CompanyHost, c.Vault.URL(),
		c.provider.Issuer(), c.provider.ClientID, c.Write("client-secret", c.provider.ClientSecret+"\n")))
	c.Source = append(c.Source, c.KeyFlag(), "--config", config, "--path-prefix", "/go", "--trusted-proxies", "127.0.0.1",
		"--require-login", "--log-level", "debug")
	c.StartNodes()
	c.WaitVoters(3)

	harness.NewAuthority(t, c.Dir).Issue("balancer", time.Now().Add(time.Hour))
	certificate, err := tls.LoadX509KeyPair(filepath.Join(c.Dir, "balancer.pem"), filepath.Join(c.Dir, "balancer.key"))
	if err != nil {
		t.Fatal(err)
	}
	var turn atomic.Int64
	balancer := httptest.NewUnstartedServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: c.Nodes[turn.Add(1)%3].Listen})
		r.SetXForwarded()
	}, ModifyResponse: c.noteCookie})
	balancer.Config.Handler = c.withHeldForms(balancer.Config.Handler)
	balancer.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
	balancer.StartTLS()
	t.Cleanup(balancer.Close)
	c.transport = &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	c.url = strings.Replace(balancer.URL, "127.0.0.1", "localhost", 1) + "/go" // another site than the provider
	return c
}

func (c *company) noteCookie(resp *http.Response) error {
	for _, cookie := range resp.Cookies() {
		if strings.HasSuffix(cookie.Name, "modmirror-session") {
			c.cookie.Store(new(cookie.Name + "=" + cookie.Value))
		}
	}
	return nil
}

// signIn signs in on the sign-in page that the browser shows.
func (c *company) signIn(b *browser, email string, groups ...string) {
	c.T.Helper()
	c.expect(email, groups...)
	b.click("Sign in with")
}

// expect names the account of the provider's next sign-in.
func (c *company) expect(email string, groups ...string) {
	c.provider.QueueUser(&mockoidc.MockUser{Subject: email, Email: email, EmailVerified: true, Groups: groups})
}

// status returns the status of a node's answer to a request with a token.
func (c *company) status(n *harness.Node, path, token string) int {
	c.T.Helper()
	resp, _, err := harness.CompanyGet(c.T.Context(), n.Process, path, "Authorization", "Bearer "+token)
	if err != nil {
		c.T.Fatal(err)
	}
	return resp.StatusCode
}

const remoteAddress = "192.0.2.7"

// post sends a body to a node, as the balancer does for a client at remoteAddress.
func (c *company) post(n *harness.Node, path, body string) (status int, answer string) {
	c.T.Helper()
	r, _ := http.NewRequestWithContext(c.T.Context(), http.MethodPost, n.URL+path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("X-Forwarded-For", remoteAddress)
	r.Header.Set("X-Forwarded-Proto", "https")
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		c.T.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body) // the caller notices a short text
	return resp.StatusCode, string(text)
}

func (c *company) isRefusedEverywhere(token string) bool {
	for _, n := range c.Nodes {
		if status := c.status(n, "/v1/me", token); status != http.StatusUnauthorized && status != http.StatusTooManyRequests {
			return false
		}
	}
	return true
}

// laptop is a home directory without Go settings, with a project.
type laptop struct {
	c    *company
	home string
}

func (c *company) newLaptop() *laptop {
	l := &laptop{c, c.T.TempDir()}
	l.write("app/go.mod", "module app\n\ngo 1.22\n")
	l.write(".config/go/telemetry/mode", "off")
	l.write("browser", "#!/bin/sh\necho \"$1\" > \"$HOME/opened.tmp\" && mv \"$HOME/opened.tmp\" \"$HOME/opened\"\n")
	return l
}

func (l *laptop) write(name, text string) {
	name = filepath.Join(l.home, name)
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		l.c.T.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o700); err != nil {
		l.c.T.Fatal(err)
	}
}

// run runs a command in the project. Any goroutine may call it.
func (l *laptop) run(name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(l.c.T.Context(), 3*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = filepath.Join(l.home, "app")
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.home, harness.NoInternet, "GOFLAGS=-modcacherw",
		"GOTOOLCHAIN=local", "BROWSER=" + filepath.Join(l.home, "browser"), "SSL_CERT_FILE=" + filepath.Join(l.c.Dir, "ca.pem")}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (l *laptop) does(name string, args ...string) string {
	l.c.T.Helper()
	out, err := l.run(name, args...)
	if err != nil {
		l.c.T.Fatalf("%s %.80q: %v\n%s", name, args, err, out)
	}
	return out
}

func (l *laptop) fails(name string, args ...string) string {
	l.c.T.Helper()
	out, err := l.run(name, args...)
	if err == nil {
		l.c.T.Fatalf("%s %q succeeds:\n%s", name, args, out)
	}
	return out
}

// login runs modmirror login, and calls approve with the URL that the command opens.
func (l *laptop) login(approve func(url string)) {
	t := l.c.T
	t.Helper()
	var out string
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		out, err = l.run("modmirror", "login", l.c.url)
	}()
	var opened []byte
	poll.WaitUntil(patience, func() bool {
		select {
		case <-done:
			return true
		default:
			opened, _ = os.ReadFile(filepath.Join(l.home, "opened"))
			return opened != nil
		}
	})
	if opened != nil {
		approve(strings.TrimSpace(string(opened)))
	}
	if <-done; err != nil || opened == nil {
		t.Fatalf("modmirror login: %v\n%s", err, out)
	}
	t.Log(out)
}
