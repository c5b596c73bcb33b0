//go:build slow && releases

package e2e

import (
	"net/http"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// The fifth release took a REUSE note for the licence, and so recorded "unknown" for both modules.
func TestLicencesOfRelease(t *testing.T) {
	t.Parallel()
	forReleases(t, []string{harness.FifthRelease}, func(t *testing.T, commit string) {
		s := harness.NewCompany(t, 0)
		old := releaseSite(t, s.Site, commit)
		const files = "\n-- go.sum.license --\nSPDX-License-Identifier: MIT\n-- LICENSES/a.txt --\n"
		allowed := s.Add("example.com/m@v1.0.0" + files + apacheNotice + "\n")
		refused := s.Add("example.com/m@v1.1.0" + files + buslTitle + "\n")

		p := old.Start("--no-look-ahead")
		old.MustRun("policy", "apply", s.Write("policy.yaml", "rules: [{licenses: Apache-2.0}]"), "--data-dir", s.Data)
		s.WantResponse(p, zipAt(allowed), http.StatusForbidden, "unknown")
		s.WantResponse(p, zipAt(refused), http.StatusForbidden, "unknown")
		s.MustStop(p)

		p = s.Start("--no-look-ahead")
		s.WaitFor("a list with the allowed version", func() bool {
			_, list := s.Get(p, "/cached-only/example.com/m/@v/list")
			return list == allowed.Version+"\n"
		}, p.Output)
		s.WantStatus(p, zipAt(allowed), http.StatusOK)
		s.WantResponse(p, zipAt(refused), http.StatusForbidden, "BUSL-1.1")

		s.MustStop(p)
		s.WantCleanFsck()
	})
}
