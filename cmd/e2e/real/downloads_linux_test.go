//go:build real

package real

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// TestRealGoDownload unpacks a real toolchain as a Dockerfile does, and builds a program with it.
func TestRealGoDownload(t *testing.T) {
	bin := os.Getenv("MODMIRROR_REAL_BINARY")
	if bin == "" {
		t.Fatal("MODMIRROR_REAL_BINARY is not set: run this test by `make real`")
	}
	dir := t.TempDir()
	mirror := startMirror(t, bin, dir)
	run := runner(t, dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "GOPROXY=off", harness.NoTelemetry})

	name := realToolchain + ".linux-" + runtime.GOARCH + ".tar.gz"
	run("bash", "-c", `set -o pipefail; curl -fsS "$0" | tar -xz`, mirror.URL+"/dl/"+name)
	if index := run("curl", "-fsS", mirror.URL+"/dl/?mode=json&include=all"); !strings.Contains(index, name) {
		t.Errorf("the index lacks %s", name)
	}

	const program = "package main\nimport \"runtime\"\nfunc main() { print(runtime.Version()) }\n"
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	run(filepath.Join(dir, "go", "bin", "go"), "build", "main.go")
	if got := run(filepath.Join(dir, "main")); got != realToolchain {
		t.Errorf("the program was built by %q, want %s", got, realToolchain)
	}
}
