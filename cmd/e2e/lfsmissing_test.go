//go:build long

package e2e

import (
	"net/http"
	"testing"

	"modmirror/mirror/upstream/git/gittest"
)

// If lists omitted the version, as in an outage, @latest would give older code without an error.
func TestVersionWithMissingLFSObjectStaysListed(t *testing.T) {
	const path, late = "/git.example.test/acme/late/@v/", "pushed later"
	s := newLFSSite(t)
	s.host.Create("acme/late.git",
		gittest.Commit{Files: map[string]string{".gitattributes": "*.bin filter=lfs\n"}, Tags: []string{"v1.0.0"}},
		gittest.Commit{Files: map[string]string{"a.bin": gittest.Pointer(late)}, Tags: []string{"v1.1.0"}})
	p := s.start("")

	s.WantStatus(p, path+"v1.0.0.zip", http.StatusOK)
	s.WantResponse(p, path+"v1.1.0.info", http.StatusBadGateway, "git lfs push")
	s.WantResponse(p, path+"list", http.StatusOK, "v1.1.0")
	s.WantResponse(p, "/metrics", http.StatusOK, `reason="failed"} 0`)

	s.host.LFS.Add(late)
	s.WantStatus(p, path+"v1.1.0.zip", http.StatusOK)
}
