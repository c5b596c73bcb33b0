//go:build long

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// Viewing pages sends no request to a source and adds nothing to the ledger. The form fetches a
// version. When an admin views a refused zip, the audit log records that once.
func TestPagesLeaveNoTrace(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	s.Add(harness.CompanyArchive("example.com/shown") + "-- README.md --\nwords of the zip\n")
	p := s.Start(s.PrivateFlag(), "--no-look-ahead")
	operator := func(args ...string) string {
		return strings.TrimSpace(s.MustRun(append(args, "--data-dir", s.Data)...))
	}
	const at = "example.com/shown@v1.0.0"
	for _, page := range []string{"/modules/example.com/shown", "/modules/" + at, "/pkg/" + at, "/src/" + at + "/a.go"} {
		s.WantStatus(p, page, http.StatusNotFound)
	}
	if n := s.UpstreamRequests("example.com/shown"); n > 0 {
		t.Errorf("the pages sent %d requests to the upstream", n)
	}
	resp, err := p.HTTP().PostForm(p.URL+"/modules/example.com/shown", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	s.WantResponse(p, "/modules/"+at, http.StatusOK, "words of the zip")
	s.WantResponse(p, "/modules/"+at+"?format=json", http.StatusOK, `"state": "verified"`)

	operator("policy", "apply", s.Write("policy.yaml", "rules: [{deny: example.com/shown, reason: its licence}]"))
	s.WantResponse(p, "/modules/"+at, http.StatusOK, "its licence")
	admin := harness.CompanyLogin(p, operator("token", "add", "root", "--admin"))
	for _, file := range []string{"a.go", "go.mod"} {
		s.WantStatus(p, "/src/"+at+"/"+file, http.StatusForbidden)
		s.WantStatus(admin, "/src/"+at+"/"+file, http.StatusOK)
	}
	if audit := operator("cluster", "audit"); strings.Count(audit, "view refused source") != 1 {
		t.Errorf("the audit is\n%s", audit)
	}
	if rows := s.WantStatus(admin, "/v1/who?q=*", http.StatusOK); strings.Contains(rows, "shown") {
		t.Errorf("the ledger has %s", rows)
	}
}

// A node that lacks a zip gets it from a peer for a page. A node without peers shows the zips that it
// has. For a missing zip it reports a fault, not a 404, and still shows the status.
func TestPagesOfCutOffNode(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	add := func(path string) module.Version {
		return s.Add(path + "@v1.0.0\n-- a.go --\n// Package a has words.\npackage a\n")
	}
	kept, pulled, lost := add("example.com/kept"), add("example.com/pulled"), add("example.com/lost")
	s.StartNodes()
	s.WaitVoters(3)
	for _, mv := range []module.Version{kept, pulled, lost} {
		s.WantStatus(s.Nodes[0].Process, harness.ArtifactPath(mv, artifact.Zip), http.StatusOK)
	}
	s.WaitInSync()
	s.Upstream.Down(true)
	left := s.Nodes[2]
	left.Kill() // empties its memory caches
	s.StartNodes(left)
	lose := func(mv module.Version) {
		t.Helper()
		digest := artifact.DigestOf(s.Upstream.Artifact(mv, artifact.Zip))
		if err := os.Remove(filepath.Join(left.Dir, blobFile(digest))); err != nil {
			t.Fatal(err)
		}
	}
	lose(pulled)
	s.WaitStatus(left.Process, "/pkg/"+pulled.String(), http.StatusOK) // the node may not have met its peers yet

	s.Nodes[0].Kill()
	s.Nodes[1].Kill()
	lose(lost)
	for _, page := range []string{"/modules/" + kept.String(), "/pkg/" + kept.String(), "/src/" + kept.String() + "/a.go"} {
		s.WantResponse(left.Process, page, http.StatusOK, "has words")
	}
	s.WantResponse(left.Process, "/modules/"+kept.Path+"?tab=versions", http.StatusOK, "1 version stored")
	s.WantResponse(left.Process, "/modules/"+lost.String(), http.StatusOK, "The files cannot be shown now")
	if status, body := s.Get(left.Process, "/pkg/"+lost.String()); status < http.StatusInternalServerError {
		t.Errorf("the documentation of a missing zip is %d %q, want a fault", status, body)
	}
}
