//go:build slow

package e2e

import (
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// releaseSite returns a copy of s that runs the nodes and commands of a release.
func releaseSite(s *harness.Site, r harness.PastRelease) *harness.Site {
	s.T.Helper()
	old := *s
	old.Bin = r.Build(s.T)
	// A release looks for running nodes in the temporary directory, and must not find those of other tests.
	old.TempDir = s.T.TempDir()
	return &old
}

// ruledModules has one version for each kind of answer that the rules of a mirror can give.
type ruledModules struct {
	company                          *harness.Company
	public, private, denied, removed module.Version
}

func addRuledModules(s *harness.Company) ruledModules {
	return ruledModules{company: s, public: s.AddPublic("lib"), private: s.AddPrivate("plans"),
		denied: s.AddPublic("denied"), removed: s.AddPublic("removed")}
}

// fetch makes the mirror store all four versions. The reader needs the right to the private one.
func (m ruledModules) fetch(reader *harness.Process) {
	m.company.T.Helper()
	for _, mv := range []module.Version{m.public, m.private, m.denied, m.removed} {
		for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			m.company.WantStatus(reader, harness.ArtifactPath(mv, kind), http.StatusOK)
		}
	}
}

// refuse applies the policy and then the removal, with the commands and at the mirror of s.
func (m ruledModules) refuse(s *harness.Site) {
	s.T.Helper()
	policy := m.company.Write("policy.yaml", "rules: [{deny: "+m.denied.Path+", reason: suspicion}]")
	s.MustRun("policy", "apply", policy, "--data-dir", s.Data)
	s.MustRun("remove", m.removed.String(), "--reason", "licence", "--data-dir", s.Data)
}

// check verifies that p serves the allowed versions, and refuses the others with their reasons.
func (m ruledModules) check(p *harness.Process, token string) {
	s := m.company
	s.T.Helper()
	reader := harness.CompanyLogin(p, token)
	for _, kind := range []artifact.Kind{artifact.Mod, artifact.Zip} {
		s.WantResponse(p, harness.ArtifactPath(m.public, kind), http.StatusOK,
			string(s.Upstream.Artifact(m.public, kind)))
		s.WantResponse(reader, harness.ArtifactPath(m.private, kind), http.StatusOK,
			string(s.Vault.Artifact(m.private, kind)))
	}
	s.WantResponse(p, lookupPath(m.public), http.StatusOK, s.Record(m.public))

	s.WantStatus(p, zipAt(m.private), http.StatusUnauthorized)
	s.WantResponse(p, zipAt(m.denied), http.StatusForbidden, "suspicion")
	s.WantResponse(p, zipAt(m.removed), http.StatusForbidden, "licence")
}
