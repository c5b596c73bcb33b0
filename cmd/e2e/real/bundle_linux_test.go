//go:build real

package real

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// TestRealBundles is run by `make real`. It exports this project's module graph, and then a real
// toolchain. A network namespace without any route imports both bundles, and builds this program
// with that toolchain. The client has no go.sum, and verifies with the default GOSUMDB.
func TestRealBundles(t *testing.T) {
	bin := os.Getenv("MODMIRROR_REAL_BINARY")
	if bin == "" {
		t.Fatal("MODMIRROR_REAL_BINARY is not set: run this test by `make real`")
	}
	if medium := harness.BehindAirGap(t); medium != "" {
		buildFromBundles(t, bin, medium)
		return
	}
	dir := t.TempDir()
	outer := startMirror(t, bin, dir)
	run := runner(t, dir, os.Environ())
	run(bin, "export", "--data-dir", "data", "1.tar", harness.Path("go.sum"), "--platform", "none")
	checkout := filepath.Join(dir, "go.mod")
	if err := os.WriteFile(checkout, []byte("module app\n\ngo 1.21\n\ntoolchain "+realToolchain+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, key, _ := strings.Cut(run(bin, "export", "--data-dir", "data", "2.tar", checkout, "--since", "1.tar"), "--exporter-key ")
	if err := os.WriteFile(filepath.Join(dir, "key"), []byte(key), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := outer.Stop(time.Minute); err != nil {
		t.Fatalf("SIGTERM: %v", err)
	}
	harness.CrossAirGap(t, dir)
}

func buildFromBundles(t *testing.T, bin, medium string) {
	dir := t.TempDir()
	inner := startMirror(t, bin, dir, "--offline")
	env := append(os.Environ(), "GOPROXY="+inner.URL, "GOPATH="+filepath.Join(dir, "gopath"), "GOMODCACHE=", "GOENV=off",
		"GOFLAGS=-mod=mod -modcacherw -buildvcs=false -modfile="+filepath.Join(dir, "copy.mod"), "GOSUMDB=", "GONOSUMDB=", "GOPRIVATE=",
		"HTTPS_PROXY=", "HTTP_PROXY=", harness.NoTelemetry)
	if err := os.WriteFile(filepath.Join(dir, "copy.mod"), []byte(harness.ReadFile(t, harness.Path("go.mod"))), 0o600); err != nil {
		t.Fatal(err)
	}
	importBundle := func(bundle string) {
		args := []string{"import", filepath.Join(medium, bundle), "--exporter-key", filepath.Join(medium, "key")}
		runner(t, dir, env)(bin, append(args, "--dry-run")...)
		runner(t, dir, env)(bin, append(args, "--data-dir", "data")...)
	}
	importBundle("1.tar")
	runner(t, harness.Path(), append(env, "GOTOOLCHAIN=local"))("go", "mod", "download") // the client keeps this tree head
	importBundle("2.tar")
	t.Cleanup(func() { _ = exec.Command("chmod", "-R", "u+w", dir).Run() }) // a toolchain is read-only; TempDir reports a failure
	run, built := runner(t, harness.Path(), append(env, "GOROOT=", "GOTOOLCHAIN=local")), filepath.Join(dir, "built")
	run(downloadToolchain(t, env), "build", "-o", built, "./cmd/modmirror")
	if out := run(built, "version"); !strings.Contains(out, realToolchain) {
		t.Errorf("the program was not built by %s: %s", realToolchain, out)
	}
	if _, err := os.Stat(filepath.Join(dir, "gopath", "pkg", "sumdb", "sum.golang.org", "latest")); err != nil {
		t.Errorf("the go command has not used the checksum database: %v", err)
	}
	if err := inner.Stop(time.Minute); err != nil {
		t.Fatalf("SIGTERM: %v", err)
	}
	realFsck(t, bin, filepath.Join(dir, "data"))
}

func startMirror(t *testing.T, bin, dir string, flags ...string) *harness.Process {
	t.Helper()
	flags = append(flags, "--data-dir", filepath.Join(dir, "data"))
	p, err := harness.StartProcess(bin, dir, filepath.Join(dir, "mirror.log"), os.Environ(), flags)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p
}

// runner returns a function that runs a program in dir, which must succeed, and returns its output.
func runner(t *testing.T, dir string, env []string) func(name string, args ...string) string {
	return func(name string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Env = dir, env
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
		t.Logf("%s\n%s", cmd, harness.Tail(string(out), 600))
		return string(out)
	}
}
