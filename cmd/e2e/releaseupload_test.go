//go:build long

package e2e

import (
	"bytes"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// privateFlagWithUploads returns private entries that accept the upload of [seedUploads].
func privateFlagWithUploads(s *harness.Company) string {
	return s.PrivateFlag("{match: " + harness.CompanyHost + "/sdk, uploads: true}")
}

// uploadData is an upload, a token that may publish, a licence rule, and their entries in the audit
// log.
type uploadData struct {
	company              *harness.Company
	publisher            string // a token
	uploaded, relicensed module.Version
}

// seedUploads creates the state at p, with the commands of old. The flags of target make a command
// reach p. The new policy keeps the deny rule of the other release tests.
func seedUploads(s *harness.Company, old *harness.Site, p *harness.Process, target ...string) *uploadData {
	s.T.Helper()
	run := func(args ...string) string { return old.MustRun(slices.Concat(args, target)...) }
	sdk := s.AddPrivate("sdk").Path
	s.Add("example.com/relicensed@v1.0.0\n-- LICENSE --\nBusiness Source License 1.1\n")

	publisher := run("token", "add", "release", "--publish", sdk, "--read", sdk, "--expires=never")
	u := uploadDataOf(s, strings.TrimSpace(publisher))
	u.upload(p, u.zip(), http.StatusCreated)

	s.WantStatus(p, zipAt(u.relicensed), http.StatusOK)
	run("policy", "apply", s.Write("licences.yaml",
		"rules: [{deny: example.com/denied, reason: suspicion}, {licenses: MIT, unknown: allow}]"))
	return u
}

// uploadDataOf describes the state that [seedUploads] has created.
func uploadDataOf(s *harness.Company, publisher string) *uploadData {
	return &uploadData{company: s, publisher: publisher,
		uploaded: firstVersion(harness.CompanyHost + "/sdk"), relicensed: firstVersion("example.com/relicensed")}
}

func (u *uploadData) zip() []byte { return u.company.Vault.Artifact(u.uploaded, artifact.Zip) }

func (u *uploadData) upload(p *harness.Process, zip []byte, want int) {
	u.company.T.Helper()
	if got, body := harness.Upload(p.URL, u.publisher, bytes.NewReader(zip)); got != want {
		u.company.T.Fatalf("upload of %s: got status %d, want %d: %s", u.uploaded, got, want, body)
	}
}

// check verifies the state at p, which the flags of target reach.
func (u *uploadData) check(p *harness.Process, target ...string) {
	s := u.company
	s.T.Helper()

	s.WantResponse(harness.CompanyLogin(p, u.publisher), zipAt(u.uploaded), http.StatusOK, string(u.zip()))
	u.upload(p, u.zip(), http.StatusCreated)
	s.WantResponse(p, zipAt(u.relicensed), http.StatusForbidden, "BUSL-1.1")
	s.WantContains(s.MustRun(append([]string{"audit", "--actor", "release"}, target...)...), u.uploaded.String())
}
