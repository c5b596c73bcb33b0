package cli

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/upstream"
	"modmirror/mirror/upstream/git"
)

// writePlans makes the repository team/plans.git with three modules below a directory.
func writePlans(t *testing.T, dir string) {
	t.Helper()
	repo := filepath.Join(dir, "team", "plans.git")
	for name, text := range map[string]string{
		"go.mod": "module corp.example.com/team/plans\n\ngo 1.21\n", "plans.go": "package plans\n", "LICENSE": "ours\n",
		"sub/go.mod": "module corp.example.com/team/plans/sub\n\ngo 1.21\n", "sub/sub.go": "package sub\n",
		"ip/go.mod":   "module 127.0.0.2/team/plans.git/ip\n",
		"typo/go.mod": "module corp.example.com/team/plans/typo\n\nrequire (\n<<<<<<< HEAD\n)\n",
	} {
		name = filepath.Join(repo, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, args := range []string{"init --quiet", "add --all", "-c user.name=a -c user.email=a@example.com commit --quiet -m plans", "tag v1.0.0", "tag sub/v1.1.0"} {
		cmd := exec.CommandContext(t.Context(), "git", strings.Fields(args)...)
		cmd.Dir, cmd.Env = repo, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "GIT_CONFIG_NOSYSTEM=1"}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("git %s: %v\n%s", args, err, out)
		}
	}
}

// private check prints the source of each entry, and gives advice after a failure.
func TestPrivateCheck(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("git"); err != nil {
		t.Fatal("git is not installed; on Debian: apt-get install git")
	}
	dir := t.TempDir()
	writePlans(t, filepath.Join(dir, "srv"))
	wrong := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no", http.StatusUnauthorized) }))
	defer wrong.Close()
	file := filepath.Join(dir, "modmirror.yaml")
	entries := "private:\n- {match: corp.example.com/*/*, git: \"file://" + filepath.Join(dir, "srv") + "/{path}.git\"}\n- {match: login.example.com/*, git: \"" + wrong.URL + "/{path}\", token-file: " + filepath.Join(dir, "token") + "}\n" +
		"- {match: corp.example.com/oss/*, public: true}\n- secret.example.com\n" +
		"- {match: 127.0.0.2/team/*, git: \"file://" + filepath.Join(dir, "srv") + "/team/{name}.git\"}\n- {match: 127.0.0.3}\n"
	for name, text := range map[string]string{file: entries, filepath.Join(dir, "token"): "s3cret"} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	const noNode = "tags        not compared with the stored versions: no node with these settings runs on this machine\n"
	for path, tt := range map[string]struct{ says, fails string }{
		"corp.example.com/team/plans":      {"srv/team/plans.git\nversions    1 with a tag\n" + noNode + "latest      v1.0.0 of ", ""},
		"corp.example.com/team/plans/sub":  {"latest      v1.1.0 of ", ""},
		"corp.example.com/team/plans/none": {"entry       corp.example.com/*/*\n", "There is no module corp.example.com/team/plans/none"},
		"corp.example.com/team/other":      {"credential  none\n", "There is no module"},
		"corp.example.com/team/plans/typo": {"latest      v0.0.0-", "go.mod:4: "},
		"127.0.0.2/team/plans.git/ip":      {"clients can get the module", ""},
		"127.0.0.2/team/plans.git":         {"latest      v1.0.0", `declares the module "corp.example.com/team/plans"`},
		"127.0.0.3/team/plans":             {"", "name the source in `git`"},
		"127.0.0.4/team/plans":             {"", "name the source in `git`"},
		"corp.example.com/oss/m":           {"the module is public", ""},
		"corp.example.com/team":            {"above a private entry", "name a module below it"},
		"example.com/m":                    {"none: the module is public", ""},
		"secret.example.com/m":             {"the module is refused", "write `match: secret.example.com`"},
		"login.example.com/m":              {"credential  " + filepath.Join(dir, "token"), "write a new one into " + filepath.Join(dir, "token")},
	} {
		var out strings.Builder
		root := Root(config.Build{Version: "devel"})
		root.SetOut(&out)
		root.SetArgs([]string{"private", "check", path, "--config", file})
		err := root.ExecuteContext(t.Context())
		if !strings.Contains(out.String(), tt.says) || (err != nil) != (tt.fails != "") || err != nil && !strings.Contains(err.Error(), tt.fails) {
			t.Errorf("%s: %v\n%s\nwant %q, %q", path, err, &out, tt.says, tt.fails)
		}
		if err != nil && strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: the error has the token", path)
		}
		if err != nil && strings.Contains(err.Error(), "{path}") {
			t.Errorf("%s: the error has a placeholder: %v", path, err)
		}
	}
}

func TestPrivateCheckNamesKeyGitIfHostHasNoPage(t *testing.T) {
	t.Parallel()
	host := httptest.NewTLSServer(http.NotFoundHandler())
	defer host.Close()
	transport := host.Client().Transport.(*http.Transport)
	transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, host.Listener.Addr().String())
	}

	clones, err := git.Open(git.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	source, err := upstream.OpenGit(upstream.Repositories{Match: "example.com"}, clones, upstream.Config{Transport: transport})
	if err != nil {
		t.Fatal(err)
	}
	defer source.Close()

	err = checkPrivateSource(t.Context(), &private.Entry{Pages: true}, source, "example.com/team/app", nil, func(string, string, ...any) {})
	if !artifact.IsAbsent(err) || !strings.Contains(err.Error(), "add the key `git`") {
		t.Errorf("got %v, want advice to add the key git", err)
	}
}
