package e2e

import (
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

var logMessage = regexp.MustCompile(`level=\w+ msg=(?:"([^"]*)"|(\S+)).*`)

// wantQuietLog fails the test for each log line that a healthy mirror should not write.
func wantQuietLog(t *testing.T, log string) {
	t.Helper()
	allowed := []string{"serving", "first tree head, trusted on first use", "stored", "draining"}
	for _, m := range logMessage.FindAllStringSubmatch(log, -1) {
		// Warnings about a small or slow disk depend on the machine that runs the test.
		if message := m[1] + m[2]; !slices.Contains(allowed, message) && !strings.Contains(message, "disk") {
			t.Errorf("the log has %s\nwant only %q", m[0], allowed)
		}
	}
}

// lineWith returns the first line of text that contains part.
func lineWith(t *testing.T, text, part string) string {
	t.Helper()
	for line := range strings.Lines(text) {
		if strings.Contains(line, part) {
			return line
		}
	}
	t.Fatalf("want a line with %q, got:\n%s", part, text)
	return ""
}

// pasteInShell runs commands as a user would, in a new Go module. All calls for one site share the
// user's module cache.
func pasteInShell(s *harness.Cluster, commands string) (string, error) {
	dir := s.T.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte(harness.App), 0o600); err != nil {
		return "", err
	}

	cmd := exec.CommandContext(s.T.Context(), "sh", "-ec", commands)
	cmd.Dir = dir
	cmd.Env = append(s.Env(), "TMPDIR="+s.T.TempDir(), "GOPROXY=off", "GOSUMDB="+s.DB.Key(),
		"GOFLAGS=-modcacherw", "GOTOOLCHAIN=local")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// The README's download reaches the mirror although the user's module cache is warm. The log has
// the greeting, one line for each version, and no noise.
func TestQuickStart(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 0)
	s.AddTestModules()
	if out, err := pasteInShell(s, "GOSUMDB=off GOPROXY="+s.Upstream.URL()+" go mod download"); err != nil {
		t.Fatalf("warm the module cache: %v\n%s", err, out)
	}

	p := s.Start()
	s.WaitFor("greeting", func() bool { return strings.Contains(p.Output(), "modmirror is ready at "+p.URL) }, p.Output)
	commands := lineWith(t, p.Output(), "export GOPROXY=") +
		lineWith(t, harness.ReadDoc(t, "../README.md"), "go mod download")
	for range 2 {
		if out, err := pasteInShell(s, commands); err != nil {
			t.Fatalf("%s: %v\n%s", commands, err, out)
		}
	}

	// go get requests every prefix of a package path. A proxy's search for one may time out.
	s.Upstream.Status("/example.com/hello/sub/", http.StatusNotFound, "not found: fetch timed out")
	for _, prefix := range []string{"/example.com", "/example.com/hello/sub"} {
		for _, probe := range []string{"/@v/list", "/@latest", "/@v/v1.0.0.info"} {
			s.WantStatus(p, prefix+probe, http.StatusNotFound)
		}
	}
	s.MustStop(p)

	wantQuietLog(t, p.Output())
	const stored = "msg=stored module=example.com/hello version=v1.0.0 size="
	if got := strings.Count(p.Output(), stored); got != 1 {
		t.Errorf("got %d lines with %q, want 1:\n%s", got, stored, p.Output())
	}
}

func TestJSONLogHasNoGreeting(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 0)
	s.AddTestModules()
	p := s.Start("--log-format=json")
	if _, err := s.Download(p.URL, harness.App); err != nil {
		t.Fatal(err)
	}
	s.MustStop(p)

	for line := range strings.Lines(p.Output()) {
		if !json.Valid([]byte(line)) {
			t.Errorf("the log has %q, want only JSON", line)
		}
	}
}
