//go:build long

package e2e

import (
	"net/http"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
)

var storedLicences = storedKind{
	name:   "licences",
	exists: func(r harness.PastRelease) bool { return r.Level == levelOfUploads },
	record: recordLicences,
	checks: map[string]storedCheck{"upgrade": checkLicences},
}

// Release 0.4.0 took a REUSE note for the licence, and so recorded "unknown" for both modules.
func TestLicencesOfRelease(t *testing.T) {
	t.Parallel()
	storedLicences.testAllReleases(t)
}

var (
	underApache = module.Version{Path: "example.com/m", Version: "v1.0.0"}
	underBUSL   = module.Version{Path: "example.com/m", Version: "v1.1.0"}
)

func recordLicences(s *storedSite) {
	const files = "\n-- go.sum.license --\nSPDX-License-Identifier: MIT\n-- LICENSES/a.txt --\n"
	s.Add(underApache.String() + files + apacheNotice + "\n")
	s.Add(underBUSL.String() + files + buslTitle + "\n")

	p := s.old.Start("--no-look-ahead")
	s.old.MustRun("policy", "apply", s.Write("policy.yaml", "rules: [{licenses: Apache-2.0}]"), "--data-dir", s.Data)
	s.WantResponse(p, zipAt(underApache), http.StatusForbidden, "unknown")
	s.WantResponse(p, zipAt(underBUSL), http.StatusForbidden, "unknown")
	s.MustStop(p)
}

func checkLicences(s *storedSite) {
	p := s.Start("--no-look-ahead")
	s.WaitFor("a list with the allowed version", func() bool {
		_, list := s.Get(p, "/cached-only/example.com/m/@v/list")
		return list == underApache.Version+"\n"
	}, p.Output)
	s.WantStatus(p, zipAt(underApache), http.StatusOK)
	s.WantResponse(p, zipAt(underBUSL), http.StatusForbidden, "BUSL-1.1")

	s.MustStop(p)
	s.WantCleanFsck()
}
