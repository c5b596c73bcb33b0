package harness

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
)

// CompanyLaptop simulates a developer's machine: a home directory with a Go project and empty
// caches.
type CompanyLaptop struct {
	t    *testing.T
	Home string
	At   machine // the machine that runs the commands; nil means the local one
	env  []string
}

// Laptop returns a client whose only Go settings are GOPROXY, GOSUMDB and the variables in env. It
// uses the company's netrc file and trusts its certificate authority.
func (s *Company) Laptop(proxy string, require []module.Version, env ...string) *CompanyLaptop {
	s.T.Helper()
	l := &CompanyLaptop{t: s.T, Home: s.T.TempDir()}
	l.env = append([]string{
		"PATH=" + os.Getenv("PATH"),
		"HOME=" + l.Home,
		NoInternet,
		"NETRC=" + filepath.Join(s.Dir, "netrc"),
		"SSL_CERT_FILE=" + filepath.Join(s.Dir, "ca.pem"),
		"GOPROXY=" + proxy,
		"GOSUMDB=" + s.Key.Verifier,
	}, env...)

	// Go 1.16 has no module graph pruning, so the go command reads every go.mod in the graph.
	gomod := "module app\n\ngo 1.16\n"
	for _, m := range require {
		gomod += "require " + m.Path + " " + m.Version + "\n"
	}

	// Turn telemetry off. Its process would write to the home directory after the go command exits.
	for name, text := range map[string]string{"app/go.mod": gomod, ".config/go/telemetry/mode": "off"} {
		name = filepath.Join(l.Home, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			s.T.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			s.T.Fatal(err)
		}
	}

	// Make the read-only module cache removable. If that fails, TempDir's cleanup reports it.
	s.T.Cleanup(func() { _ = exec.Command("chmod", "-R", "u+w", l.Home).Run() })
	return l
}

// Run runs the go command, and returns an error unless it succeeds and its output contains want.
func (l *CompanyLaptop) Run(args, want string, env ...string) error {
	ctx, cancel := context.WithTimeout(l.t.Context(), 2*time.Minute)
	defer cancel()

	cmd := commandAt(ctx, l.At, "go", strings.Fields(args)...)
	cmd.Dir = filepath.Join(l.Home, "app")
	cmd.Env = slices.Concat(l.env, env)
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
		return fmt.Errorf("go %s: %v, want %q\n%s", args, err, want, out)
	}
	return nil
}

// Download downloads all dependencies of the project.
func (l *CompanyLaptop) Download() error {
	if err := l.Run("mod download all", ""); err != nil {
		return err
	}
	return l.Run("mod verify", "all modules verified")
}

// DownloadWithToolchain is like Download, but also switches to the toolchain that the upstream
// serves. If that toolchain is for another platform, it is only downloaded and verified.
func (l *CompanyLaptop) DownloadWithToolchain() error {
	if err := l.Download(); err != nil {
		return err
	}
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		return l.Run("mod download golang.org/toolchain@v0.0.1-go1.99.0.linux-amd64", "")
	}
	return l.Run("version", "go version go1.99.0 ", "GOTOOLCHAIN=go1.99.0")
}

// GoSum returns the project's go.sum.
func (l *CompanyLaptop) GoSum() string { return ReadFile(l.t, filepath.Join(l.Home, "app", "go.sum")) }
