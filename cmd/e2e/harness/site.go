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
	"modmirror/mirror/mirrortest/poll"
	"modmirror/sumdb/sumdbtest"
)

// Site is the environment for testing one mirror: a fake upstream, a fake checksum database, and a
// temporary directory.
type Site struct {
	T        *testing.T
	Upstream *mirrortest.Upstream
	DB       *sumdbtest.Database
	Dir      string // contains the mirror's log and data directory
	Data     string
	Bin      string // the modmirror binary; by default the test binary, see [Main]
	TempDir  string // the temporary directory of the processes; by default that of the system
}

// NewSite starts an empty upstream and its checksum database, but no mirror. With -short it skips
// the test, because tests that use a Site run real processes.
func NewSite(t *testing.T) *Site {
	t.Helper()
	if testing.Short() {
		t.Skip("starts real processes")
	}

	dir := t.TempDir()
	s := &Site{
		T:        t,
		Upstream: mirrortest.New(),
		DB:       sumdbtest.New(DatabaseName),
		Dir:      dir,
		Data:     filepath.Join(dir, "data"),
		Bin:      filepath.Join(binDir(), "modmirror"),
	}
	t.Cleanup(s.Upstream.Close)
	s.Upstream.Mount("/sumdb/"+DatabaseName, s.DB)
	return s
}

// Subtest is t.Run for scenarios that share the site: while f runs, the site's methods report to
// the subtest. A process that f starts is killed when f returns. f must not call t.Parallel.
func (s *Site) Subtest(name string, f func(t *testing.T)) bool {
	parent := s.T
	parent.Helper()
	defer func() { s.T = parent }()

	return parent.Run(name, func(t *testing.T) {
		s.T = t
		f(t)
	})
}

// Add adds a module version in txtar form to the upstream, and to the database.
func (s *Site) Add(archive string) module.Version {
	s.T.Helper()
	m := s.Upstream.Add(archive)
	zip, mod := s.Upstream.Sums(m)
	s.DB.Add(m, zip, mod)
	return m
}

// AddTestModules adds the modules of testdata/modules.
func (s *Site) AddTestModules() {
	s.T.Helper()
	if err := LoadModules(s.Upstream, s.DB); err != nil {
		s.T.Fatal(err)
	}
}

// Start starts a mirror in a subprocess, and waits until it is ready. The mirror is killed when the
// test ends.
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
	env := []string{
		"PATH=" + os.Getenv("PATH"),
		"HOME=" + s.Dir,
		NoInternet, NoMetadata, NoRetries, QuickExit, NoTelemetry,
	}
	if s.TempDir != "" {
		env = append(env, "TMPDIR="+s.TempDir)
	}
	return env
}

// NoRetries disables upstream retries, so that a mirror responds immediately during a simulated
// outage. Tests of transient faults override it with --retry-for.
const NoRetries = "MODMIRROR_RETRY_FOR=0"

// NoMetadata prevents a mirror without bucket credentials from querying the cloud metadata service.
const NoMetadata = "AWS_EC2_METADATA_DISABLED=true"

// NoTelemetry keeps the go command from starting its telemetry process in each new home directory.
// That process outlives the command, and writes to the directory while the test removes it.
const NoTelemetry = "GO_TELEMETRY_CHILD=2"

// NoInternet points HTTPS requests at a dead proxy. Without it, a mirror whose upstream is down
// would try to reach the checksum database over the internet.
const NoInternet = "HTTPS_PROXY=http://127.0.0.1:1"

// QuickExit disables the race detector's one-second sleep at process exit.
const QuickExit = "GORACE=atexit_sleep_ms=0"

// Flags returns the serve flags for the site's data directory, upstream and database.
func (s *Site) Flags() []string {
	return []string{"--data-dir", s.Data, "--drain-delay", "0s", "--upstream", s.Upstream.URL(), "--sumdb", s.DB.Key()}
}

// WantStartError runs a mirror that is expected to exit with code 1 and a one-line error message.
// It returns that message.
func (s *Site) WantStartError(args ...string) string {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), 30*time.Second)
	defer cancel()

	serve := []string{"serve", "--listen", "127.0.0.1:0", "--log-level", "error"}
	cmd := exec.CommandContext(ctx, s.Bin, slices.Concat(serve, s.Flags(), args)...)
	cmd.Env = s.Env()
	out, err := cmd.CombinedOutput()

	text := strings.TrimSuffix(string(out), "\n")
	exitedWithError := ctx.Err() == nil && err != nil && cmd.ProcessState.ExitCode() == 1
	isOneErrorLine := strings.HasPrefix(text, "modmirror: ") && !strings.Contains(text, "\n")
	if !exitedWithError || !isOneErrorLine {
		s.T.Errorf("modmirror serve: %v, %v; want exit code 1 and one line that says why:\n%s",
			err, context.Cause(ctx), out)
	}
	return text
}

// Get sends a GET request to p, and returns the status and the body.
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

// WantStatus is like [Site.Get], but fails the test unless the response has the given status.
func (s *Site) WantStatus(p *Process, path string, status int) string {
	s.T.Helper()
	got, body := s.Get(p, path)
	if got != status {
		s.T.Fatalf("GET %s = %d %q, want %d", path, got, body, status)
	}
	return body
}

// WantResponse requests path and returns the body. It fails the test unless the response has the
// given status and contains text.
func (s *Site) WantResponse(p *Process, path string, status int, text string) string {
	s.T.Helper()
	got, body := s.Get(p, path)
	if got != status || !strings.Contains(body, text) {
		s.T.Errorf("GET %s = %d %.600q, want %d with %q", path, got, body, status, text)
	}
	return body
}

// WaitStatus polls path until the response has the given status.
func (s *Site) WaitStatus(p *Process, path string, status int) {
	s.T.Helper()
	var got int
	var body string
	hasStatus := func() bool {
		got, body = s.Get(p, path)
		return got == status
	}
	if !poll.WaitUntil(30*time.Second, hasStatus) {
		s.T.Fatalf("GET %s stays %d %q, want %d", path, got, body, status)
	}
}

// MustStop stops p with SIGTERM, and requires a clean exit.
func (s *Site) MustStop(p *Process) {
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

// WantCleanFsck fails the test if fsck finds a problem.
func (s *Site) WantCleanFsck() {
	s.T.Helper()
	if out, err := s.Fsck(); err != nil {
		s.T.Errorf("fsck: %v\n%s", err, out)
	}
}

// UpstreamRequests counts the requests to the upstream whose path contains part.
func (s *Site) UpstreamRequests(part string) int {
	n := 0
	for _, r := range s.Upstream.Requests() {
		if strings.Contains(r.Path, part) {
			n++
		}
	}
	return n
}

// UsePlainBinary makes the site use a regular build of modmirror, which avoids the memory and CPU
// overhead of the race detector.
func (s *Site) UsePlainBinary() {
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
