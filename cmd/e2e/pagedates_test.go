//go:build long

package e2e

import (
	"net/http"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// A version that was downloaded without its info has a date at once, and gets that of its release.
func TestPagesHaveADate(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	mv := s.Add("example.com/m@v1.0.0\n-- a.go --\npackage a\n-- .info --\n" +
		`{"Version":"v1.0.0","Time":"2023-05-06T07:08:09Z","Origin":{"VCS":"git","URL":"https://git.example.com/m.git"}}`)
	p := s.Start("--no-look-ahead")
	s.WantStatus(p, harness.ArtifactPath(mv, artifact.Zip), http.StatusOK)
	s.WantResponse(p, "/pkg/"+mv.Path, http.StatusOK, "Stored 20")

	page := func() string { return s.WantStatus(p, "/modules/"+mv.Path, http.StatusOK) }
	s.WaitFor("date of the release", func() bool { return strings.Contains(page(), "2023-05-06") }, page)
	s.WantResponse(p, "/pkg/"+mv.Path, http.StatusOK, `href="https://git.example.com/m"`)
}
