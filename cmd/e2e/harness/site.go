package harness

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/mirrortest"
	"modmirror/sumdb/sumdbtest"
)

// Site is an upstream with its checksum database, and a directory for the data of a mirror in front of them.
type Site struct {
	T        *testing.T
	Upstream *mirrortest.Upstream
	DB       *sumdbtest.Database
	Dir      string // has the mirror's log and data directory
	Data     string
	Bin      string // the mirror; by default this very test binary, see TestMain
}

// NewSite starts an empty upstream and its database. It starts no mirror. With -short, it
// skips the test, because a site is for real processes.
func NewSite(t *testing.T) *Site {
	t.Helper()
	if testing.Short() {
		t.Skip("starts real processes")
	}

	dir := t.TempDir()
	s := &Site{T: t, Upstream: mirrortest.New(), DB: sumdbtest.New(DatabaseName), Dir: dir, Data: filepath.Join(dir, "data"),
		Bin: filepath.Join(binDir(), "modmirror")}
	t.Cleanup(s.Upstream.Close)
	s.Upstream.Mount("/sumdb/"+DatabaseName, s.DB)
	return s
}

// Add adds a module version in txtar form to the upstream, and to the database.
func (s *Site) Add(archive string) module.Version {
	s.T.Helper()
	m := s.Upstream.Add(archive)
	zip, mod := s.Upstream.Sums(m)
	s.DB.Add(m, zip, mod)
	return m
}

// Load adds the modules of testdata/modules.
func (s *Site) Load() {
	s.T.Helper()
	if err := LoadModules(s.Upstream, s.DB); err != nil {
		s.T.Fatal(err)
	}
}

// Start starts a mirror in a process of its own. The test's end kills it.
func (s *Site) Start(args ...string) *Process {
	s.T.Helper()
	p, err := StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "mirror.log"), s.Env(), append(s.Flags(), args...))
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(p.Kill)
	return p
}

// Env returns the environment for the processes of a test.
func (s *Site) Env() []string {
	return []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.Dir, NoInternet, NoMetadata, NoRetries, QuickExit, NoTelemetry}
}

// NoRetries makes a mirror answer at once in an outage that a test has staged. A test of passing
// faults sets --retry-for, which takes precedence.
const NoRetries = "MODMIRROR_RETRY_FOR=0"

// NoMetadata keeps a mirror that lacks keys for its bucket from asking a cloud's metadata address.
const NoMetadata = "AWS_EC2_METADATA_DISABLED=true"

// NoTelemetry keeps the go command from starting its telemetry process in each new home directory.
// That process outlives the command, and writes to the directory while the test removes it.
const NoTelemetry = "GO_TELEMETRY_CHILD=2"

// NoInternet keeps a mirror on loopback when its upstream is down and it turns to the host of the checksum database.
const NoInternet = "HTTPS_PROXY=http://127.0.0.1:1"

// QuickExit saves the second that a process with the race detector sleeps before it exits.
const QuickExit = "GORACE=atexit_sleep_ms=0"

// Flags returns the serve flags for the site's data directory, upstream and database.
func (s *Site) Flags() []string {
	return []string{"--data-dir", s.Data, "--drain-delay", "0s", "--upstream", s.Upstream.URL(), "--sumdb", s.DB.Key()}
}

// Refuses runs a mirror that must end by itself, with one line that says why. It returns that line.
func (s *Site) Refuses(args ...string) string {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), 30*time.Second)
	defer cancel()

	cmd := exec.CommandContext(ctx, s.Bin, slices.Concat([]string{"serve", "--listen", "127.0.0.1:0", "--log-level", "error"}, s.Flags(), args)...)
	cmd.Env = s.Env()
	out, err := cmd.CombinedOutput()

	text := strings.TrimSuffix(string(out), "\n")
	if ctx.Err() != nil || err == nil || cmd.ProcessState.ExitCode() != 1 || strings.Contains(text, "\n") || !strings.HasPrefix(text, "modmirror: ") {
		s.T.Errorf("modmirror serve: %v, %v; want exit code 1 and one line that says why:\n%s", err, context.Cause(ctx), out)
	}
	return text
}

// Get asks p, and returns the status and the body.
func (s *Site) Get(p *Process, path string) (int, string) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, p.URL+path, nil)
	if err != nil {
		s.T.Fatal(err)
	}

	resp, err := p.HTTP().Do(req)
	if err != nil {
		s.T.Fatalf("%s: %v\n%s", path, err, p.Output())
	}
	defer resp.Body.Close()

	b, err := io.ReadAll(resp.Body)
	if err != nil {
		s.T.Fatalf("%s: %v", path, err)
	}
	return resp.StatusCode, string(b)
}

// Want asks p and fails the test unless the status is the wanted one. It returns the body.
func (s *Site) Want(p *Process, path string, status int) string {
	s.T.Helper()
	got, body := s.Get(p, path)
	if got != status {
		s.T.Fatalf("%s: %d %q, want %d", path, got, body, status)
	}
	return body
}

// Says asks p, which must answer with the wanted status and with text in the body. It returns the body.
func (s *Site) Says(p *Process, path string, status int, text string) string {
	s.T.Helper()
	got, body := s.Get(p, path)
	if got != status || !strings.Contains(body, text) {
		s.T.Errorf("GET %s: %d %.600q, want %d with %q", path, got, body, status, text)
	}
	return body
}

// Becomes waits for an answer with the wanted status.
func (s *Site) Becomes(p *Process, path string, status int) {
	s.T.Helper()
	var got int
	var body string
	if !Poll(30*time.Second, func() bool { got, body = s.Get(p, path); return got == status }) {
		s.T.Fatalf("GET %s stays %d %q, want %d", path, got, body, status)
	}
}

// End stops p with SIGTERM, and requires a clean exit.
func (s *Site) End(p *Process) {
	s.T.Helper()
	if err := p.Stop(time.Minute); err != nil {
		s.T.Fatalf("SIGTERM: %v", err)
	}
}

// Fsck checks the data of a stopped mirror.
func (s *Site) Fsck() (string, error) {
	cmd := exec.CommandContext(s.T.Context(), s.Bin, "fsck", "--data-dir", s.Data)
	cmd.Env = s.Env()
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// WantClean fails the test if fsck finds a problem.
func (s *Site) WantClean() {
	s.T.Helper()
	if out, err := s.Fsck(); err != nil {
		s.T.Errorf("fsck: %v\n%s", err, out)
	}
}

// Asked counts the upstream's requests whose path contains part.
func (s *Site) Asked(part string) int {
	n := 0
	for _, r := range s.Upstream.Requests() {
		if strings.Contains(r.Path, part) {
			n++
		}
	}
	return n
}

// Plain makes the site run the ordinary binary, without the memory and time that the race detector costs.
func (s *Site) Plain() {
	s.T.Helper()
	bin, err := buildPlain()
	if err != nil {
		s.T.Fatal(err)
	}
	s.Bin = bin
}

var buildPlain = sync.OnceValues(func() (string, error) {
	bin := filepath.Join(binDir(), "plain", "modmirror")
	cmd := exec.Command("go", "build", "-ldflags=-s -w", "-o", bin, "modmirror/cmd/modmirror")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return bin, nil
})
