package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// After a disk error in one component, the whole node stops writing and reports it. It serves
// stored versions, fetches nothing that it could not store, and exits with an error when it is
// stopped.
func TestDiskFaultStopsOnlyWrites(t *testing.T) {
	s := harness.NewSite(t)
	kept := s.Add("example.com/kept@v1.0.0\n-- go.mod --\nmodule example.com/kept\n-- a.go --\npackage a\n")
	lost := s.Add("example.com/lost@v1.0.0\n-- go.mod --\nmodule example.com/lost\n-- a.go --\npackage a\n")
	fresh := s.Add("example.com/new@v1.0.0\n-- go.mod --\nmodule example.com/new\n")

	p := s.Start()
	keptZip := s.WantStatus(p, zipAt(kept), http.StatusOK)
	s.WantStatus(p, "/readyz?writes", http.StatusOK)

	// While the blob directory is missing, a rename into it fails, as on a faulty disk.
	blobs := filepath.Join(s.Data, "blobs", "sha256")
	if err := os.Rename(blobs, blobs+".away"); err != nil {
		t.Fatal(err)
	}
	s.WantResponse(p, zipAt(lost), http.StatusServiceUnavailable, "stopped writing")
	if err := os.Rename(blobs+".away", blobs); err != nil {
		t.Fatal(err)
	}
	waitLogContains(t, p, "the disk failed")

	s.Subtest("nothing is fetched, not even for the intact catalog", func(t *testing.T) {
		before := s.UpstreamRequests("/@v/")
		for _, path := range []string{modAt(fresh), infoAt(fresh), zipAt(lost)} {
			s.WantResponse(p, path, http.StatusServiceUnavailable, "stopped writing")
		}

		if got := s.UpstreamRequests("/@v/") - before; got != 0 {
			t.Errorf("upstream requests = %d, want 0", got)
		}
	})

	s.Subtest("the node is ready for reads only", func(*testing.T) {
		s.WantResponse(p, "/readyz?writes", http.StatusServiceUnavailable, "stopped writing")
		s.WantStatus(p, "/readyz", http.StatusOK)
	})

	s.Subtest("a stored zip is served", func(t *testing.T) {
		if got := s.WantStatus(p, zipAt(kept), http.StatusOK); got != keptZip {
			t.Errorf("zip = %q, want %q", got, keptZip)
		}
	})

	stopErr := p.Stop(time.Minute)

	s.Subtest("the exit reports the fault", func(t *testing.T) {
		if got := p.Cmd.ProcessState.ExitCode(); stopErr == nil || got != 1 {
			t.Errorf("exit code after SIGTERM = %d (%v), want 1", got, stopErr)
		}
		if want := "modmirror: the disk failed while this process ran"; !strings.Contains(p.Output(), want) {
			t.Errorf("got the log\n%s\nwant %q in it", p.Output(), want)
		}
	})

	s.Subtest("writes resume after a restart", func(*testing.T) {
		restarted := s.Start()
		s.WantStatus(restarted, zipAt(lost), http.StatusOK)
		s.MustStop(restarted)
	})
}

// waitLogContains waits until p's log has a text.
func waitLogContains(t *testing.T, p *harness.Process, text string) {
	t.Helper()
	poll.WaitWithin(t, 30*time.Second, text+" in the log", func() bool { return strings.Contains(p.Output(), text) }, p.Output)
}
