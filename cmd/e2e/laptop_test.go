//go:build long

package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// logInWith runs modmirror login, and approves its code in a browser that signs in with a pasted
// token. It returns the output. The exit code also depends on the download check.
func logInWith(t *testing.T, s *harness.Site, p *harness.Process, pasted string, flags ...string) string {
	t.Helper()
	return logInAt(t, s, p.URL, p, pasted, flags...)
}

// logInAt is logInWith for the URL of an edge of p.
func logInAt(t *testing.T, s *harness.Site, at string, p *harness.Process, pasted string, flags ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, s.Bin, append([]string{"login", at, "--no-browser"}, flags...)...)
	cmd.Env = s.Env()
	pipe, err := cmd.StdoutPipe()
	if cmd.Stderr = cmd.Stdout; err != nil || cmd.Start() != nil {
		t.Fatal("cannot start modmirror login", err)
	}
	defer cmd.Wait()
	var out strings.Builder
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		out.WriteString(lines.Text() + "\n")
		if code, ok := strings.CutPrefix(lines.Text(), "and enter the code "); ok {
			signedIn, _ := postForm(t, p, "/signin", url.Values{"token": {pasted}}, nil)
			resp, page := postForm(t, p, "/device", url.Values{"code": {code}, "decision": {"approve"}, "confirm": {"I ran this command"}},
				signedIn.Cookies())
			if resp.StatusCode != http.StatusOK {
				t.Errorf("the approval: %s\n%s", resp.Status, page)
				cancel()
			}
		}
	}
	return out.String()
}

func TestLoginAndRenewal(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	s.AddPrivate("shop/cart")
	p := s.Start(s.PrivateFlag(harness.CompanyHost+"/hr", "elsewhere.example.com"))
	root := strings.TrimSpace(s.MustRun("token", "add", "root", "--admin", "--read", harness.CompanyHost+"/shop", "--data-dir", s.Data))
	config := filepath.Join(s.Dir, ".config")
	if err := os.MkdirAll(filepath.Join(config, "go"), 0o700); err != nil {
		t.Fatal(err)
	}
	s.Write(".config/go/env", "GOPRIVATE="+harness.CompanyHost+"/shop,"+harness.CompanyHost+"/hr\n")
	stored := func() string {
		t.Helper()
		var state struct{ Logins []struct{ Token string } }
		b, err := os.ReadFile(filepath.Join(config, "modmirror", "logins.json"))
		if err != nil || json.Unmarshal(b, &state) != nil || strings.Contains(string(b), "elsewhere") {
			t.Fatalf("the logins: %v\n%s", err, b)
		}
		return state.Logins[0].Token
	}
	want := func(token, path string, status int) {
		t.Helper()
		if got := statusWithToken(t, p.URL+path, token); got != status {
			t.Errorf("%s answers %d, want %d", path, got, status)
		}
	}

	s.WantContains(logInWith(t, s.Site, p, root), "set GOPRIVATE="+harness.CompanyHost+"/hr (")
	first := stored()
	want(first, "/v1/tokens", http.StatusForbidden)

	logInWith(t, s.Site, p, root, "--admin")
	second := stored()
	want(first, "/v1/me", http.StatusUnauthorized)
	want(second, "/v1/tokens", http.StatusOK)

	// The new token would end with the old one, which made it through another token.
	s.WantContains(logInWith(t, s.Site, p, personalToken(t, p, second, "page")), "was not renewed")
	want(stored(), "/v1/tokens", http.StatusOK)
	if list := s.MustRun("token", "list", "--kind", "personal", "--data-dir", s.Data); strings.Count(list, "personal") != 2 {
		t.Errorf("want the tokens of the laptop and of the page:\n%s", list)
	}
}
