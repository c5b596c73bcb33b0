//go:build long

package e2e

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/client/login"
	"modmirror/cmd/internal/config/runfile"
)

// wantJSON runs a command with --json. Its standard output must be one JSON value.
func (m *bareMachine) wantJSON(line string) {
	m.T.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(m.T.Context(), m.Bin, append(strings.Fields(line), "--json")...)
	cmd.Dir, cmd.Env, cmd.Stderr = m.elsewhere, m.env(), &stderr
	if out, err := cmd.Output(); err != nil || !json.Valid(out) {
		m.T.Errorf("modmirror %s --json: %v\n%s\n%s", line, err, out, &stderr)
	}
}

// After a login, the commands need no flags on a machine without a node.
func TestCommandsOnALaptop(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.AddTestModules()
	p := m.serve("a", "--require-login")
	home := t.TempDir()
	away := &bareMachine{Site: m.Site, elsewhere: home,
		extra: []string{"XDG_CONFIG_HOME=" + home, "TMPDIR=" + home, harness.RunningPlaceVariable + "=" + home}}
	logIn := func(name, right string) {
		token := m.MustRun("token", "add", name, right, "--data-dir", m.data("a"))
		state, err := json.Marshal(login.State{Logins: []login.Login{{URL: p.URL, Token: strings.TrimSpace(token)}}})
		if err == nil {
			err = os.MkdirAll(filepath.Join(home, "modmirror"), 0o700)
		}
		if err == nil {
			err = os.WriteFile(filepath.Join(home, "modmirror", "logins.json"), state, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	prove := "prove example.com/quote@v1.2.0 --sumdb " + m.DB.Key()
	forAdmins := []string{"cluster status", "cluster members", "cluster audit", "scrub --stop", "gc", "token list",
		"policy show", "blocks", "private shadowed", "remove example.com/m@v1.0.0 --reason x"}

	logIn("reader", "--read=*")
	for _, line := range []string{"warm example.com/quote@v1.2.0", prove, "status", "status --ready", "who"} {
		away.wantJSON(line)
	}
	for _, line := range forAdmins {
		away.wantFailure("needs the admin role", strings.Fields(line)...)
	}
	logIn("boss", "--admin")
	for _, line := range append(forAdmins, "scrub") {
		away.wantJSON(line)
	}
	for _, line := range []string{"cluster remove a", "backup copy", "import .", "sumdb ack-fork x", "sumdb retire x"} {
		away.wantFailure("can damage or copy the cluster", strings.Fields(line)...)
	}

	// The internal port, and commands that need no node.
	var node runfile.Node
	text, err := os.ReadFile(filepath.Join(m.data("a"), runfile.FileName))
	if err != nil || json.Unmarshal(text, &node) != nil {
		t.Fatal(err, string(text))
	}
	peer := " --peer " + node.Peer + " --cluster-token-file " + node.TokenFile
	for _, line := range []string{"status --ready" + peer, prove + peer, "cluster token --new", "private check example.com/m",
		"sumdb key sum.example.com key"} {
		away.wantJSON(line)
	}

	// An unknown name is a failure, not a usage error.
	for _, line := range []string{"cluster transfer none", "cluster demote none", "cluster shrink none 1 --yes",
		"token revoke none", "policy show 9", "sumdb ack-fork none", "sumdb retire none"} {
		if out, code := m.RunWithExitCode(strings.Fields(line + peer)...); code != 1 {
			t.Errorf("modmirror %s exits with %d, want 1: %s", line, code, out)
		}
	}
	p.Kill()
	m.wantJSON("cluster reset --keep-blobs --yes --force --data-dir " + m.data("a"))
}
