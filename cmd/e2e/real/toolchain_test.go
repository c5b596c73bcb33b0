//go:build real

package real

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// realToolchain must be able to build this project.
const realToolchain = "go1.27.3"

// downloadToolchain lets a go command with the given environment download realToolchain, and
// returns the path of the downloaded go command.
func downloadToolchain(t *testing.T, env []string) string {
	t.Helper()
	older, root := buildOlderGo(t)

	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), older, "env", "GOROOT")
	cmd.Dir, cmd.Stderr = t.TempDir(), &stderr
	cmd.Env = slices.Concat(env, []string{"GOROOT=" + root, "GOTOOLCHAIN=" + realToolchain, "GOFLAGS=-modcacherw"})
	out, err := cmd.Output()
	if err != nil || !strings.Contains(stderr.String(), "go: downloading "+realToolchain) {
		t.Fatalf("%s: %v, want a download of %s\n%s", cmd, err, realToolchain, &stderr)
	}

	return filepath.Join(strings.TrimSpace(string(out)), "bin", "go")
}

// buildOlderGo builds the installed go command with an older version number, and also returns its
// GOROOT. The installed one may be realToolchain itself, and would then download nothing.
func buildOlderGo(t *testing.T) (bin, root string) {
	t.Helper()
	bin = filepath.Join(t.TempDir(), "go")

	build := exec.CommandContext(t.Context(), "go", "build", "-o", bin,
		"-ldflags", "-w -X cmd/go/internal/gover.TestVersion=go1.26.0", "cmd/go")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", build, err, out)
	}

	out, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatalf("go env GOROOT: %v", err)
	}
	return bin, strings.TrimSpace(string(out))
}
