//go:build long

package e2e

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// serveWithLog starts a node whose standard error is log, and does not wait for it.
func serveWithLog(s *harness.Site, log *os.File, args ...string) *harness.Process {
	s.T.Helper()
	addr := freeAddress(s.T)
	cmd := exec.Command(s.Bin, slices.Concat([]string{"serve", "--listen", addr, "--peer-listen", "127.0.0.1:0"}, s.Flags(), args)...)
	cmd.Env, cmd.Stderr = s.Env(), log
	return startCommand(s.T, cmd, "http://"+addr)
}

// startCommand starts a node that the test has prepared itself. The test's end kills it.
func startCommand(t *testing.T, cmd *exec.Cmd, url string) *harness.Process {
	t.Helper()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	p := &harness.Process{URL: url, Cmd: cmd, Exited: make(chan struct{})}
	go func() { p.Err = cmd.Wait(); close(p.Exited) }()
	t.Cleanup(p.Kill)
	return p
}

func freeAddress(t *testing.T) string {
	t.Helper()
	addr, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

// fullPipe returns a pipe that takes no more bytes.
func fullPipe(t *testing.T) (r, w *os.File) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })

	_ = w.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
	_, _ = w.Write(make([]byte, 2<<20)) // it ends at the deadline
	return r, w
}

// Whatever happens to the reader of its log, a node starts, serves, reports the problem, and stops.
func TestLogWithoutReader(t *testing.T) {
	t.Parallel()
	for fault, problem := range map[string]string{
		"hangs":     "the log takes no more lines",
		"has ended": "the log cannot be written (broken pipe)",
	} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			s := harness.NewSite(t)
			s.AddTestModules()
			r, w := fullPipe(t)
			if fault == "has ended" {
				r.Close()
			}
			accessLog := filepath.Join(s.Dir, "access.pipe")
			if err := syscall.Mkfifo(accessLog, 0o600); err != nil {
				t.Fatal(err)
			}

			p := serveWithLog(s, w, "--log-level", "debug", "--access-log", accessLog)
			failing := serveWithLog(s, w, "--listen", "no address")
			if err := p.WaitReady(30 * time.Second); err != nil {
				t.Fatal(err)
			}
			s.WantStatus(p, "/example.com/hello/@v/v1.0.0.zip", http.StatusOK)
			poll.WaitFor(t, "the problems of both logs", func() bool {
				status := s.WantStatus(p, "/status", http.StatusOK)
				return strings.Contains(status, problem) && strings.Contains(status, "the access log cannot be written")
			})
			s.WantResponse(p, "/metrics", http.StatusOK, `modmirror_problems{kind="log"} 2`)
			s.MustStop(p)

			select {
			case <-failing.Exited:
			case <-time.After(30 * time.Second):
				t.Error("a node that cannot start does not end")
			}
		})
	}
}
