//go:build long

package e2e

import (
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// postForm sends a form, and follows no redirect.
func postForm(t *testing.T, p *harness.Process, path string, form url.Values, cookies []*http.Cookie) (*http.Response, []byte) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, p.URL+path, strings.NewReader(form.Encode()))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, c := range cookies {
		r.AddCookie(c)
	}
	resp, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body) // a short page lacks the token
	return resp, body
}

// personalToken signs in with a pasted token, and makes a personal token on the account page.
func personalToken(t *testing.T, p *harness.Process, pasted, label string) string {
	t.Helper()
	signedIn, _ := postForm(t, p, "/signin", url.Values{"token": {pasted}}, nil)
	_, page := postForm(t, p, "/account", url.Values{"days": {"1"}, "label": {label}}, signedIn.Cookies())
	secret := regexp.MustCompile(`mmt_p_\w+`).Find(page)
	if secret == nil {
		t.Fatalf("the sign-in answers %s, and the account page:\n%s", signedIn.Status, page)
	}
	return string(secret)
}

// An owner without the admin role lists and revokes personal tokens. A restore names the revoked one.
func TestOwnTokens(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	p := s.Start()
	ci := strings.TrimSpace(s.MustRun("token", "add", "alice", "--read", "github.com/acme", "--data-dir", s.Data))
	laptop, lost := personalToken(t, p, ci, "laptop"), personalToken(t, p, ci, "lost\x1b[2J")
	file := filepath.Join(s.Dir, "token")
	if err := os.WriteFile(file, []byte(laptop), 0o600); err != nil {
		t.Fatal(err)
	}
	list := s.MustRun("token", "list", "--kind", "personal", "--server", p.URL, "--token-file", file)
	id := regexp.MustCompile(`([0-9a-f]{16}) +personal: lost\?`).FindStringSubmatch(list)
	if id == nil || !harness.HasLine(list, "alice", "laptop (in use)") || strings.Contains(list, "session") {
		t.Fatalf("token list:\n%s", list)
	}
	dest := filepath.Join(s.Dir, "backup")
	backUp(s, dest, "--data-dir", s.Data)
	if _, errs, err := s.TryRun("token", "revoke", "alice", "--server", p.URL, "--token-file", file); err == nil {
		t.Errorf("a personal token revokes a CI token: %s", errs)
	}
	s.MustRun("token", "revoke", id[1], "--server", p.URL, "--token-file", file)
	if kept, gone := statusWithToken(t, p.URL+"/v1/me", laptop), statusWithToken(t, p.URL+"/v1/me", lost); kept != 200 || gone != 401 {
		t.Errorf("after the revocation of one token: %d and %d", kept, gone)
	}
	s.MustStop(p)
	s.WantCleanFsck()
	out := s.MustRun(restoreArgs(s, dest, s.Data, "--replace")...)
	if !harness.HasLine(out, "kept from the old data: token revoked", "alice") || strings.Contains(out, "valid again") {
		t.Errorf("restore says:\n%s", out)
	}
	me := s.Start().URL + "/v1/me"
	if kept, gone := statusWithToken(t, me, laptop), statusWithToken(t, me, lost); kept != 200 || gone != 401 {
		t.Errorf("after the restore: %d and %d", kept, gone)
	}
}
