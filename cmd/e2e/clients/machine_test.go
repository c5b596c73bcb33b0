//go:build clients && linux

package clients

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// machine is a laptop or a CI runner, with an empty home directory.
type machine struct {
	*company
	home string
	dir  string // the project, in which commands run
	env  []string
}

func goRoot(t *testing.T) string {
	t.Helper()
	out, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

func (c *company) newMachine(env ...string) *machine {
	m := &machine{company: c, home: c.T.TempDir(), dir: c.T.TempDir()}
	m.env = slices.Concat(c.network, env, []string{
		"PATH=" + installed(c.T, "bin") + ":" + goRoot(c.T) + "/bin:" + os.Getenv("PATH"),
		"HOME=" + m.home,
		"TMPDIR=" + c.T.TempDir(),
		"GOSUMDB=" + c.DB.Key(),
		"GOFLAGS=-modcacherw",
		"CGO_ENABLED=0",
	})
	m.mustRun(`go telemetry off; go env -w "GOSUMDB=$GOSUMDB"`) // the check of a login reads only the file
	return m
}

// write creates a file in the project.
func (m *machine) write(name, text string) {
	m.T.Helper()
	name = filepath.Join(m.dir, name)
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		m.T.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		m.T.Fatal(err)
	}
}

// shell returns a command that runs a script in the project, and stops at its first error.
func (m *machine) shell(script string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(m.T.Context(), 5*time.Minute)
	m.T.Cleanup(cancel)

	cmd := exec.CommandContext(ctx, "sh", "-euc", script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = m.dir, m.env, 10*time.Second
	return cmd
}

// mustRun runs a script that must succeed, and returns all its output.
func (m *machine) mustRun(script string) string {
	m.T.Helper()
	out, err := m.shell(script).CombinedOutput()
	if err != nil {
		m.T.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// logIn runs modmirror login with the rest of a command line, and returns its output.
func (m *machine) logIn(rest string) string {
	m.T.Helper()
	return m.ApproveLogin(m.shell("modmirror login --no-browser "+mirrorURL+" "+rest), m.mirror, m.token)
}

// logInWithNetrc follows the manual's steps for mise and Bazel.
func (m *machine) logInWithNetrc() {
	m.T.Helper()
	m.logIn("")
	m.mustRun(recipe(m.T, `"$netrc" | sed`))
}

// ciSteps returns the manual's steps for CI, with the entry for the programs that ignore a port.
func (m *machine) ciSteps() string {
	m.T.Helper()
	m.write("go.mod", "module job\n")
	return "MIRROR_TOKEN=" + m.token + "\n" + recipe(m.T, "GOMAXPROCS=16") + recipe(m.T, `"$netrc" | sed`)
}

// mustFind returns the first group of a regular expression in text.
func mustFind(t *testing.T, pattern, text string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("want %s in:\n%s", pattern, text)
	}
	return match[1]
}
