//go:build long

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

func TestStatusNamesALostRepository(t *testing.T) {
	t.Parallel()
	s, h := harness.NewCompany(t, 0), hostWithReleaseBranch(t)
	h.Create("team/other.git", gittest.Commit{Tags: []string{"v1.0.0"}})
	p := s.Start(gitLibConfig(s, h), "--list-ttl=1ms", "--not-found-ttl=1ms")
	s.WantStatus(p, "/"+gitLib+"/@v/v1.0.0.zip", http.StatusOK)

	moveAndWait := func(from, to string, isLost bool) {
		t.Helper()
		if err := os.Rename(filepath.Join(h.Dir, from), filepath.Join(h.Dir, to)); err != nil {
			t.Fatal(err)
		}

		var status string
		s.WaitFor("the status", func() bool {
			s.WantStatus(p, "/"+gitLib+"/@v/list", http.StatusOK)
			status, _ = s.Site.RunWithExitCode("status", "--data-dir", s.Data)
			return strings.Contains(status, "repository "+gitLib) == isLost &&
				strings.Contains(status, "no longer finds 1 private repository") == isLost
		}, func() string { return status })
	}

	moveAndWait("team/lib.git", "hidden", true)
	s.WantResponse(p, "/metrics", http.StatusOK, `modmirror_problems{kind="lost-repository"} 1`)
	if body := s.WantStatus(p, "/status", http.StatusOK); strings.Contains(body, gitLib) {
		t.Errorf("a client without a token reads the repository's name:\n%s", body)
	}
	moveAndWait("hidden", "team/lib.git", false)
}
