//go:build slow

package e2e

import (
	"net/http"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// A node serves a version that no peer has, and is killed. It commits the version after its restart,
// although the upstream has deleted it.
func TestAsyncCommitSurvivesKill(t *testing.T) {
	s := harness.NewCompany(t, 3)
	n := s.Nodes[0]
	n.Extra = []string{"--async-commit", "--no-look-ahead"}
	s.StartNodes()
	s.WaitVoters(3)

	serveUncommitted := func(path string) {
		t.Helper()
		resp, body, err := harness.CompanyGet(t.Context(), n.Process, path)
		if err != nil || resp.StatusCode != http.StatusOK || resp.Header.Get("Modmirror-Committed") != "false" {
			t.Fatalf("GET %s = %v, %.200q, %v; want an uncommitted 200", path, resp, body, err)
		}
	}

	first := harness.ArtifactPath(s.AddPublic("first"), artifact.Zip)
	serveUncommitted(first)
	s.WaitStatus(s.Nodes[1].Process, "/cached-only"+first, http.StatusOK)
	s.WaitInSync()

	s.Nodes[1].Kill()
	s.Nodes[2].Kill()
	m := s.AddPublic("second") // beyond the committed tree head
	second := harness.ArtifactPath(m, artifact.Zip)
	serveUncommitted(second)
	s.WantResponse(n.Process, "/metrics", http.StatusOK, "modmirror_mirror_backlog_files 1\n")
	status, _ := s.Site.RunWithExitCode("status", "--data-dir", n.Dir)
	s.WantContains(status, "backlog", "1 file (")

	n.Kill()
	s.Upstream.DeleteVersion(m)
	s.StartNodes()
	s.WaitStatus(s.Nodes[2].Process, "/cached-only"+second, http.StatusOK)
}
