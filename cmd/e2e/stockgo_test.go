package e2e

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// These tests run the go command without a GOSUMDB, against recorded responses of sum.golang.org.
// If they fail after an upgrade of Go, that release demands something new of the database.

const (
	recordedDB     = "/sumdb/sum.golang.org"
	recordedLookup = recordedDB + "/lookup/github.com/google/uuid@v1.6.0"
	recordedSum    = "github.com/google/uuid v1.6.0/go.mod h1:TIyPZe4MgqvfeYDBFedMoGGpEw/LqOeaOT+nhxU+yHo=\n"
)

// recordedSite is a site whose upstream replays the recorded responses.
type recordedSite struct {
	airGap
	upstream *httptest.Server
	// faulty makes the upstream send only the older tree head, with a damaged second signature.
	faulty atomic.Bool
}

func newRecordedSite(t *testing.T) *recordedSite {
	s := &recordedSite{airGap: airGap{harness.NewCompany(t, 0)}}
	dir := harness.Path("sumdb/testdata/two-keys")
	s.upstream = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path := r.URL.Path
		if path == recordedDB+"/supported" {
			return
		}

		damage := s.faulty.Load() && (path == recordedDB+"/latest" || path == recordedLookup)
		if damage {
			path = recordedLookup
		}
		body, err := os.ReadFile(filepath.Join(dir, filepath.FromSlash(path)))
		if err != nil {
			http.NotFound(w, r)
			return
		}

		if damage {
			copy(body[len(body)-100:], "damaged")
		}
		if path != r.URL.Path {
			_, body, _ = bytes.Cut(body, []byte("\n\n"))
		}
		w.Write(body)
	}))
	t.Cleanup(s.upstream.Close)
	return s
}

// flags returns the settings of the node with the given name, followed by more.
func (s *recordedSite) flags(name string, more ...string) []string {
	database := "sum.golang.org " + s.upstream.URL + recordedDB
	return append([]string{"--data-dir", s.file(name), "--sumdb", database}, more...)
}

func (s *recordedSite) start(name string, more ...string) *harness.Process {
	s.T.Helper()
	flags := append(s.flags(name, more...), "--drain-delay", "0s")
	p, err := harness.StartProcess(s.Bin, s.Dir, s.file(name+".log"), s.Env(), flags)
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(p.Kill)
	return p
}

// runAt runs a command that must succeed at the named node, and returns all its output.
func (s *recordedSite) runAt(name string, args ...string) string {
	s.T.Helper()
	return s.wantExit(exitOK, append(args, "--data-dir", s.file(name))...)
}

// exportFrom writes a bundle of the recorded version, and returns the arguments of its import.
func (s *recordedSite) exportFrom(name, bundle string, more ...string) []string {
	s.T.Helper()
	args := []string{"export", s.file(bundle), s.Write("go.sum", recordedSum), "--platform", "none"}
	_, key, _ := strings.Cut(s.runAt(name, slices.Concat(args, more)...), "--exporter-key ")
	s.Write("exporter.key", key)
	return []string{"import", s.file(bundle), s.keyFlag()}
}

// verify has the go command, with empty caches, verify the recorded version through p.
func (s *recordedSite) verify(p *harness.Process, env ...string) (output string, err error) {
	s.T.Helper()
	dir := s.T.TempDir()
	gomod := "module app\n\ngo 1.21\n\nrequire github.com/google/uuid v1.6.0\n"
	if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte(gomod), 0o600); err != nil {
		s.T.Fatal(err)
	}

	cmd := exec.CommandContext(s.T.Context(), "go", "list", "-m", "all")
	cmd.Dir = dir
	cmd.Env = slices.Concat(s.Env(), env, []string{
		"GOPROXY=" + p.URL, "GOPATH=" + filepath.Join(dir, "gopath"),
		"GOFLAGS=-modcacherw -mod=mod", "GOENV=off", "GOTOOLCHAIN=local",
	})
	out, err := cmd.CombinedOutput()
	if err == nil { // the go command writes this file only if it has used the database
		_, err = os.Stat(filepath.Join(dir, "gopath", "pkg", "sumdb", "sum.golang.org", "latest"))
	}
	return string(out), err
}

func (s *recordedSite) wantVerified(p *harness.Process, env ...string) {
	s.T.Helper()
	if out, err := s.verify(p, env...); err != nil {
		s.T.Fatalf("go list: %v\n%s", err, out)
	}
}

func (s *recordedSite) wantNoSignatureProblem(p *harness.Process) {
	s.T.Helper()
	if status := s.WantStatus(p, "/status", http.StatusOK); strings.Contains(status, "second signature") {
		s.T.Errorf("/status = %s, want no problem with the second signature", status)
	}
}

func TestStockGoVerifiesWithItsDefaultDatabase(t *testing.T) {
	t.Parallel()
	s := newRecordedSite(t)
	node := s.start("node", "--upstream", s.upstream.URL)
	check := func(p *harness.Process) {
		s.T.Helper()
		s.wantVerified(p)
		s.wantNoSignatureProblem(p)
	}

	s.Subtest("node", func(*testing.T) { check(node) })

	s.Subtest("edge", func(*testing.T) {
		token := s.Write("edge-token", s.MustRun("token", "add", "office", "--edge", "--data-dir", s.file("node")))
		check(s.start("edge", "--edge", node.URL, "--edge-token-file", token, "--cache-size", "1MB"))
	})

	s.Subtest("restored node", func(*testing.T) {
		s.runAt("node", "backup", s.file("backup"))
		s.runAt("restored", "restore", s.file("backup"))
		check(s.start("restored", "--offline"))
	})

	s.Subtest("offline mirror", func(*testing.T) {
		inner := s.start("inner", "--offline")
		s.wantNoSignatureProblem(inner)
		if out := s.runAt("inner", s.exportFrom("node", "bundle.tar")...); strings.Contains(out, "warning") {
			s.T.Errorf("import printed a warning:\n%s", out)
		}
		check(inner)
	})
}

func TestMissingSecondSignatureIsReportedUntilABundleBringsIt(t *testing.T) {
	t.Parallel()
	const firstKey = "GOSUMDB=sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8"
	s := newRecordedSite(t)
	wantReport := func(out string) {
		s.T.Helper()
		s.WantContains(out, "no valid second signature", "Go 1.26.12, 1.27.5 and later", "a new bundle", firstKey)
	}

	s.faulty.Store(true)
	outer := s.start("outer", "--upstream", s.upstream.URL)
	inner := s.start("inner", "--offline")
	importOld := s.exportFrom("outer", "old.tar")

	s.Subtest("import", func(*testing.T) {
		wantReport(s.wantExit(exitOK, append(importOld, "--dry-run")...))
		wantReport(s.runAt("inner", importOld...))
	})

	s.Subtest("status and metrics", func(*testing.T) {
		out, _ := s.Site.RunWithExitCode("status", "--data-dir", s.file("inner"))
		wantReport(out)
		s.WantResponse(inner, "/metrics", http.StatusOK, `modmirror_problems{kind="sumdb-signature"} 1`)
	})

	s.Subtest("doctor", func(*testing.T) {
		running, stopped := s.flags("inner", "--offline"), s.flags("stopped", "--upstream", s.upstream.URL)
		for _, flags := range [][]string{running, stopped} {
			out, _ := s.Site.RunWithExitCode(append([]string{"doctor"}, flags...)...)
			wantReport(out)
		}
	})

	s.Subtest("the go command prints the manual's error", func(t *testing.T) {
		const want = "note has no verifiable signatures"
		out, _ := s.verify(inner)
		s.WantContains(out, "using key sum.golang.org+c987407f", want)
		if !strings.Contains(harness.ReadDoc(t, "troubleshooting.md"), want) {
			t.Errorf("troubleshooting.md does not quote %q", want)
		}
	})

	s.Subtest("the first key as GOSUMDB helps", func(*testing.T) { s.wantVerified(inner, firstKey) })

	s.faulty.Store(false)
	s.MustStop(outer)
	outer = s.start("outer", "--upstream", s.upstream.URL)
	s.Subtest("a sound upstream and a new bundle help", func(*testing.T) {
		isNewer := func() bool {
			return strings.Contains(s.WantStatus(outer, recordedDB+"/latest", http.StatusOK), "\n76326338\n")
		}
		if !poll.WaitUntil(30*time.Second, isNewer) {
			s.T.Fatalf("the outer mirror keeps its old tree head:\n%s", outer.Output())
		}
		s.wantVerified(outer)

		s.runAt("inner", s.exportFrom("outer", "new.tar", "--since", s.file("old.tar"))...)
		s.wantVerified(inner)
		s.wantNoSignatureProblem(inner)
	})
}
