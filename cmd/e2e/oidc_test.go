//go:build long

package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"modmirror/cmd/e2e/harness"
)

// A CI job gets private modules with the token that its CI system gives it, as the manual says, also when the issuer is down and the mirror
// was restarted. The job of a stranger gets nothing.
func TestLoginOfJobs(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.AddTestModules()
	ca := harness.NewAuthority(t, m.Dir)
	ca.Issue("public", time.Now().Add(time.Hour))
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	var issuer *httptest.Server
	issuer = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var answer any = jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "1"}}}
		if r.URL.Path != "/keys" {
			answer = map[string]string{"issuer": issuer.URL, "jwks_uri": issuer.URL + "/keys"}
		}
		_ = json.NewEncoder(w).Encode(answer) // the client may have gone
	}))
	defer issuer.Close()
	trust := filepath.Join(m.Dir, "issuer.pem")
	config := filepath.Join(m.Dir, "modmirror.yaml")
	for name, text := range map[string]string{
		trust: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw})),
		config: fmt.Sprintf(`
listen-cert: public.pem
listen-key: public.key
private:
  - {match: example.com/quote, upstream: "%s"}
oidc:
  - issuer: %s
    audience: modmirror
    rules:
      - claims: {repository_owner: acme}
        read: example.com/quote
`, m.Upstream.URL(), issuer.URL),
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	token := func(owner string) string {
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, (&jose.SignerOptions{}).WithHeader("kid", "1"))
		if err != nil {
			t.Fatal(err)
		}
		s, err := jwt.Signed(signer).Claims(map[string]any{"iss": issuer.URL, "aud": "modmirror", "sub": "repo:" + owner + "/shop", "repository_owner": owner,
			"exp": time.Now().Add(5 * time.Minute).Unix()}).Serialize()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	jobs := 0
	job := func(p *harness.Process, owner, goauth string) (string, error) {
		jobs++
		home := filepath.Join(m.Dir, fmt.Sprint("job", jobs))
		if err := os.Mkdir(home, 0o700); err != nil {
			t.Fatal(err)
		}
		name, text := ".netrc", fmt.Sprintf("machine %s login ci password %s\n", strings.TrimPrefix(p.URL, "https://"), token(owner))
		if goauth != "netrc" {
			name, text = "login", fmt.Sprintf("#!/bin/sh\nprintf '%s\\n\\nAuthorization: Bearer %s\\n\\n'\n", p.URL, token(owner))
			goauth = filepath.Join(home, name)
		}
		if err := os.WriteFile(filepath.Join(home, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), "go", "mod", "download", "example.com/quote@v1.2.0")
		cmd.Dir, cmd.Env = home, append(m.env(), "HOME="+home, "GOAUTH="+goauth, "SSL_CERT_FILE="+filepath.Join(m.Dir, "ca.pem"), "GOPATH="+filepath.Join(home, "go"), "GOFLAGS=-modcacherw",
			"GOENV=off", "GOTOOLCHAIN=local", "GOPROXY="+p.URL, "GOSUMDB="+m.DB.Key(), "GONOSUMDB=example.com/quote", "GONOPROXY=none")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	m.extra = []string{"SSL_CERT_FILE=" + trust}
	p := m.serveTLS(ca, "a", "--config", config)
	if out, err := job(p, "acme", "netrc"); err != nil {
		t.Errorf("the job of acme: %v\n%s\n%s", err, out, p.Output())
	}
	if out, err := job(p, "acme-2", "netrc"); err == nil || !strings.Contains(out, "401") {
		t.Errorf("the job of a stranger: %v\n%s\n%s", err, out, p.Output())
	}
	waitLogContains(t, p, "no rule of this mirror matches the claims")

	p.Kill()
	issuer.Close()
	p = m.serveTLS(ca, "a", "--config", config)
	if out, err := job(p, "acme", "command"); err != nil {
		t.Errorf("the job of acme, with the issuer down: %v\n%s\n%s", err, out, p.Output())
	}
}
