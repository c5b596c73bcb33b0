package cli

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"modmirror/cmd/internal/config"
)

// wantOutput runs a command line in this process, and returns its output, which must match all
// patterns.
func wantOutput(t *testing.T, args []string, code int, patterns ...string) string {
	t.Helper()
	var out strings.Builder
	if got := Run(config.Build{}, args, &out, &out); got != code {
		t.Errorf("%q exits with %d, want %d:\n%s", args, got, code, &out)
	}
	for _, p := range patterns {
		if !regexp.MustCompile("(?m)" + p).MatchString(out.String()) {
			t.Errorf("%q: want %s in\n%s", args, p, &out)
		}
	}
	return out.String()
}

func configFileWith(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "modmirror.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestConfigCheck(t *testing.T) {
	t.Setenv("MODMIRROR_ZONE", "eu2")
	t.Setenv("MODMIRROR_ZOEN", "eu3")
	file := configFileWith(t, "zone: eu1\nvoters: 1\nfollow: https://me:s3cret@s3cret@a.example.com\n")
	check := func(more ...string) []string { return append([]string{"config", "check", "--config", file}, more...) }
	out := wantOutput(t, check("--voters", "5", "--changed=false"), 0, `^voters +flag +5$`, `^zone +MODMIRROR_ZONE +eu2$`, `^follow .*yaml:3 +https://\*\*\*@a.example.com$`,
		`^upstream +--follow +https`, `^list-ttl +default +1m$`, `^peer-listen +default +localhost:3001$`, `warning: MODMIRROR_ZOEN`)
	out += wantOutput(t, check("--json"), 0, `"source": "MODMIRROR_ZONE"`)
	out += wantOutput(t, check("--upstream", "ftp://me:s3cret@a.example.com"), 2, "upstream")
	if strings.Contains(out, "s3cret") {
		t.Errorf("the password is in\n%s", out)
	}
	if out := wantOutput(t, check("--changed", "--upstream", "direct"), 0, "^upstream +flag +direct$"); strings.Contains(out, "default") {
		t.Errorf("--changed prints\n%s", out)
	}
	if out := wantOutput(t, check(), 0, `^voters .*yaml:2 +1$`, `^upstream +--follow `, "are valid"); strings.Contains(out, "default") {
		t.Errorf("without a flag, want no default in\n%s", out)
	}
	wantOutput(t, check("--json"), 0, `"name": "list-ttl"`)
	for _, flag := range []string{"--role", "--log-level", "--sumdb", "--listen", "--follow"} {
		wantOutput(t, check(flag, "nonsense"), 2, flag)
	}
	empty := configFileWith(t, "\n") // as the systemd unit passes it
	wantOutput(t, check("--cluster-token-file", empty, "--peer-ca", "a", "--peer-cert", "b", "--peer-key", "c"), 0)
	wantOutput(t, check("--cluster-token-file", empty, "--join", "a:1"), 2, "/etc/modmirror/cluster-token")
}

func TestConfigCheckReviewsPrivateEntries(t *testing.T) {
	file := configFileWith(t, `private:
  - {match: code.example.com/*/*, git: "file:///srv/{path}.git", read: anyone}
  - code.example.com/hr
  - {match: code.example.com/hr.git, public: true}
`)
	args := []string{"config", "check", "--offline", "--config", file}
	wantOutput(t, args, 0, `^code.example.com/hr +refused +code.example.com/\*/\*, code.example.com/hr.git$`,
		`^warning: the private entry code.example.com/hr.git has no effect: the entry code.example.com/hr takes precedence`)
	wantOutput(t, append(args, "--json"), 0, `"effect": "read by anyone"`)
}

func TestPipedConfigCheckBeginsWithTheHeaderAndEndsWithTheVerdict(t *testing.T) {
	var stdout strings.Builder
	args := []string{"config", "check", configFileWith(t, "offline: true\n")}
	code := Run(config.Build{}, args, &stdout, io.Discard)

	got := stdout.String()
	if code != 0 || !strings.HasPrefix(got, "SETTING ") || !strings.HasSuffix(got, "\n\nthe settings are valid\n") {
		t.Errorf("got the exit code %d and\n%s\nwant 0, the table, and then the verdict", code, got)
	}
}
