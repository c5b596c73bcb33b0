//go:build long

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/mirrortest"
)

// statusWithToken asks a node with a token, and returns the status.
func statusWithToken(t *testing.T, url, token string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.SetBasicAuth("any", token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	return resp.StatusCode
}

// tokenCommand runs modmirror token, and returns its standard output and standard error.
func tokenCommand(s *harness.Cluster, n *harness.Node, args ...string) (stdout, stderr string, err error) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()
	args = append([]string{"token"}, args...)
	if !slices.Contains(args, "--server") {
		args = append(args, "--peer", n.Peer, "--cluster-token-file", s.Token)
	}
	cmd := n.Command(ctx, s, args...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err = cmd.Run()
	return out.String(), errs.String(), err
}

// A token works on all nodes as soon as it is printed, and on none a second after it is revoked.
// Its secret is printed once, by itself.
func TestTokenCommands(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	for _, n := range s.Nodes {
		n.Extra = []string{"--require-login"}
	}
	s.StartNodes()
	s.WaitVoters(3)
	first, other := s.Nodes[0], s.Nodes[1]
	const path = "/example.com/hello/@v/list"
	works := func(n *harness.Node, token string, want int) {
		t.Helper()
		s.WaitWithin(5*time.Second, "the right status", func() bool { return statusWithToken(t, n.URL+path, token) == want }, n.Output)
	}
	add := func(args ...string) string {
		t.Helper()
		out, errs, err := tokenCommand(s, first, append([]string{"add"}, args...)...)
		secret := strings.TrimSuffix(out, "\n")
		if err != nil || !strings.HasPrefix(secret, "mmt_") || strings.ContainsAny(secret, " \n") || strings.Contains(errs, secret) {
			t.Fatalf("token add %q: %v\n%q\n%q", args, err, out, errs)
		}
		return secret
	}
	works(other, "", 401)
	ci := add("ci", "--read", "github.com/acme,git.example.com/*", "--expires", "90d")
	for _, n := range s.Nodes {
		works(n, ci, 200)
	}
	if out, errs, err := tokenCommand(s, other, "add", "ci", "--read", "*"); err == nil || out != "" || !strings.Contains(errs, "choose another name") {
		t.Errorf("a second token ci: %v\n%q\n%q", err, out, errs)
	}

	// A token with the right needs no cluster token. All other callers are refused.
	boss := filepath.Join(s.Dir, "boss")
	if err := os.WriteFile(boss, []byte(add("boss", "--admin", "--expires", "never")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	works(other, strings.TrimSpace(harness.ReadFile(t, boss)), 200)
	plain := filepath.Join(s.Dir, "plain")
	if err := os.WriteFile(plain, []byte(ci), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, errs, err := tokenCommand(s, other, "list", "--server", other.URL, "--token-file", plain); err == nil || !strings.Contains(errs, "is not an admin") {
		t.Errorf("a reader lists tokens: %v\n%s", err, errs)
	}
	if _, errs, err := tokenCommand(s, other, "list", "--server", "http://mirror.example.com", "--token-file", plain); err == nil || !strings.Contains(errs, "https://") {
		t.Errorf("a token goes out in plain text: %v\n%s", err, errs)
	}
	out, errs, err := tokenCommand(s, other, "list", "--json", "--server", other.URL, "--token-file", boss)
	var all []api.Token
	if jerr := json.Unmarshal([]byte(out), &all); err != nil || jerr != nil || len(all) != 2 || strings.Contains(out, strings.Split(ci, "_")[2]) {
		t.Fatalf("token list: %v, %v\n%s%s", err, jerr, out, errs)
	}
	if out, _, err := tokenCommand(s, first, "list"); err != nil || !strings.Contains(out, "github.com/acme,git.example.com/*") || !strings.Contains(out, "(admin)") {
		t.Errorf("token list: %v\n%s", err, out)
	}

	// A page of another site cannot use the login that a browser knows.
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, other.URL+"/v1/tokens/revoke", strings.NewReader(`{"token": "ci"}`))
	if err != nil {
		t.Fatal(err)
	}
	req.SetBasicAuth("any", strings.TrimSpace(harness.ReadFile(t, boss)))
	req.Header.Set("Sec-Fetch-Site", "cross-site")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusForbidden {
		t.Errorf("another site revokes a token: %s", resp.Status)
	}

	// During the overlap of a rotation, both secrets work. A revocation ends both.
	former := ci
	out, errs, err = tokenCommand(s, other, "rotate", "ci", "--overlap", "1h", "--json")
	var rotated struct {
		Secret  string
		Expires time.Time
	}
	if jerr := json.Unmarshal([]byte(out), &rotated); err != nil || jerr != nil || time.Until(rotated.Expires) < 89*24*time.Hour {
		t.Fatalf("token rotate: %v, %v\n%s%s", err, jerr, out, errs)
	}
	ci = rotated.Secret
	works(first, ci, 200)
	works(first, former, 200)
	if out, _, err := tokenCommand(s, first, "list", "--expiring"); err != nil || !harness.HasLine(out, "ci", "rotated") || strings.Contains(out, "boss") {
		t.Errorf("token list --expiring: %v\n%s", err, out)
	}
	if _, errs, err := tokenCommand(s, first, "revoke", "--person", "typo@example.com"); err == nil || !strings.Contains(errs, "check the name") {
		t.Errorf("token revoke of an unknown person: %v\n%s", err, errs)
	}

	begin := time.Now()
	if out, errs, err := tokenCommand(s, other, "revoke", "ci", "--server", other.URL, "--token-file", boss); err != nil || out != "" {
		t.Fatalf("token revoke: %v\n%s%s", err, out, errs)
	}
	for _, n := range s.Nodes {
		works(n, ci, 401)
		works(n, former, 401)
	}
	t.Logf("revoked on all nodes after %v, with the command", time.Since(begin).Round(time.Millisecond))
	if _, errs, err := tokenCommand(s, first, "revoke", "ci"); err == nil || !strings.Contains(errs, `there is no token "ci"`) {
		t.Errorf("token revoke, again: %v\n%s", err, errs)
	}
	audit, err := s.RunClusterCommand(first, "audit")
	for _, want := range []string{"token add: ci reads github.com/acme, git.example.com/*, expires ", "token add: boss reads public modules only, administers tokens, does not expire", "token boss  token revoke: ci"} {
		if err != nil || !strings.Contains(audit, want) {
			t.Errorf("the audit does not say %q: %v\n%s", want, err, audit)
		}
	}
	for _, n := range s.Nodes {
		if strings.Contains(n.Output(), ci) {
			t.Errorf("the log of %s has the token", n.Name)
		}
	}
}

// A restore that goes back keeps a revocation. Without later data, it names the tokens that are valid again.
func TestRestoreNamesTokens(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	s.AddTestModules()
	p := s.Start()
	s.WantStatus(p, "/example.com/hello/@v/v1.0.0.mod", 200)
	for _, name := range []string{"kept", "revoked"} {
		s.MustRun("token", "add", name, "--read", "github.com/acme", "--data-dir", s.Data)
	}
	dest := filepath.Join(s.Dir, "backup")
	generation := backUp(s, dest, "--data-dir", s.Data).Generation
	s.MustRun("token", "revoke", "revoked", "--data-dir", s.Data)
	s.MustStop(p)
	out := s.MustRun(restoreArgs(s, dest, s.Data, "--replace", "--generation", generation)...)
	if !strings.Contains(out, "kept from the old data: token revoked: revoked\n") || strings.Contains(out, "valid again") {
		t.Errorf("a restore that goes back says\n%s", out)
	}
	out = s.MustRun(restoreArgs(s, dest, filepath.Join(s.Dir, "new"))...)
	if strings.Count(out, "\nvalid again: token ") != 2 {
		t.Errorf("a restore beside nothing says\n%s", out)
	}
}

// The go command gets private modules with a token from .netrc. Without a token, it learns that it
// needs a login. The test checks the token's validity as GOAUTH=git does.
func TestGoCommandWithToken(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.AddTestModules()
	dir := filepath.Join(m.Dir, "modules")
	tree := mirrortest.New()
	defer tree.Close()
	tree.Add("corp.example.com/plans/api@v1.0.0\n-- go.mod --\nmodule corp.example.com/plans/api\n-- api.go --\npackage api\n")
	if err := tree.WriteTree(dir); err != nil {
		t.Fatal(err)
	}
	config := filepath.Join(m.Dir, "modmirror.yaml")
	if err := os.WriteFile(config, []byte("private:\n- {match: corp.example.com, upstream: \"file://"+dir+"\"}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	ca := harness.NewAuthority(t, m.Dir)
	ca.Issue("public", time.Now().Add(time.Hour))
	p := m.serveTLS(ca, "a", "--listen-cert", filepath.Join(m.Dir, "public.pem"), "--listen-key", filepath.Join(m.Dir, "public.key"), "--config", config)
	secret := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), m.Bin, append([]string{"token", "add"}, args...)...)
		cmd.Dir, cmd.Env = m.Dir, m.env()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("token add %q: %v", args, err)
		}
		return strings.TrimSpace(string(out))
	}
	netrc := filepath.Join(m.Dir, "netrc")
	var env []string
	get := func(token string, args ...string) (string, error) {
		text := ""
		if token != "" {
			text = "machine " + strings.TrimPrefix(p.URL, "https://") + " login any password " + token + "\n"
		}
		if err := os.WriteFile(netrc, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir = t.TempDir()
		if err := os.WriteFile(filepath.Join(cmd.Dir, "go.mod"), []byte("module app\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd.Env = append(m.env(), "SSL_CERT_FILE="+filepath.Join(m.Dir, "ca.pem"), "GOPATH="+filepath.Join(cmd.Dir, "gopath"), "NETRC="+netrc, "GOCACHE="+goCache(t),
			"GOFLAGS=-modcacherw", "GOENV=off", "GOTOOLCHAIN=local", "GOPROXY="+p.URL, "GOSUMDB="+m.DB.Key(), "GOPRIVATE=", "GONOSUMDB=corp.example.com", "GONOPROXY=none")
		cmd.Env = append(cmd.Env, env...)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	ci, other := secret("ci", "--read", "corp.example.com"), secret("other", "--read", "github.com/acme")
	if out, err := get(ci, "get", "corp.example.com/plans/api"); err != nil {
		t.Errorf("go get with a token: %v\n%s", err, out)
	}
	plans := secret("plans", "--read", "corp.example.com/plans")
	for _, typo := range []string{"corp.example.com/plans/apj", "corp.example.com/plans/api@v1.9.0"} {
		if out, err := get(plans, "get", typo); err == nil || !strings.Contains(out, "404 Not Found") || strings.Contains(out, "no permission") {
			t.Errorf("go get %s: %v\n%s", typo, err, out)
		}
	}
	if out, _ := get("", "get", "corp.example.com/plans/api"); !strings.Contains(out, "modmirror login "+p.URL+"\n") {
		t.Errorf("go get without a token does not say how to get one:\n%s", out)
	}
	for name, text := range map[string]string{
		".gitconfig":       "[credential]\n\thelper = store\n",
		".git-credentials": "https://any:" + ci + "@" + strings.TrimPrefix(p.URL, "https://") + "\n",
	} {
		if err := os.WriteFile(filepath.Join(m.Dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	env = []string{"HOME=" + m.Dir, "GOAUTH=git " + m.Dir, "GIT_CONFIG_NOSYSTEM=1", "GIT_TERMINAL_PROMPT=0"}
	if out, err := get("", "mod", "download", "corp.example.com/plans/api@v1.0.0"); err != nil {
		t.Errorf("go mod download with the token of git: %v\n%s", err, out)
	}
	env = nil
	for token, want := range map[string]string{"": "401 Unauthorized", "wrong": "401 Unauthorized", other: "403 Forbidden"} {
		for _, module := range []string{"corp.example.com/plans/api@v1.0.0", "corp.example.com/nothing@v1.0.0"} {
			if out, err := get(token, "mod", "download", module); err == nil || !strings.Contains(out, want) {
				t.Errorf("go mod download %s without the right: %v\n%s", module, err, out)
			}
		}
		if out, err := get(token, "mod", "download", "example.com/quote@v1.2.0"); err != nil {
			t.Errorf("a public module with another token: %v\n%s", err, out)
		}
	}
	for token, want := range map[string]int{ci: 200, other: 200, "wrong": 401} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodHead, p.URL, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth("any", token)
		resp, err := p.HTTP().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("HEAD / with a token: %s, want %d", resp.Status, want)
		}
	}
}
