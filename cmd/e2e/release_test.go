//go:build long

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
	for _, name := range []string{"lib", "denied", "removed"} {
		s.AddPublic(name)
	}
	s.AddPrivate("plans")
	return ruledModulesOf(s)
}

// ruledModulesOf returns the versions that the sources of s already have.
func ruledModulesOf(s *harness.Company) ruledModules {
	return ruledModules{company: s,
		public: firstVersion("example.com/lib"), private: firstVersion(harness.CompanyHost + "/plans"),
		denied: firstVersion("example.com/denied"), removed: firstVersion("example.com/removed")}
}

func firstVersion(path string) module.Version { return module.Version{Path: path, Version: "v1.0.0"} }

// fetch makes the mirror store all four versions. The reader needs the right to the private one.
func (m ruledModules) fetch(reader *harness.Process) {
	m.company.T.Helper()
	for _, mv := range []module.Version{m.public, m.private, m.denied, m.removed} {
		for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			m.company.WantStatus(reader, harness.ArtifactPath(mv, kind), http.StatusOK)
		}
	}
}

// refuse applies the policy and then the removal, with the commands of s. The flags of target make
// a command reach the mirror.
func (m ruledModules) refuse(s *harness.Site, target ...string) {
	s.T.Helper()
	policy := m.company.Write("policy.yaml", "rules: [{deny: "+m.denied.Path+", reason: suspicion}]")
	s.MustRun(append([]string{"policy", "apply", policy}, target...)...)
	s.MustRun(append([]string{"remove", m.removed.String(), "--reason", "licence"}, target...)...)
}

// check verifies that p serves the allowed versions, and refuses the others with their reasons.
func (m ruledModules) check(p *harness.Process, token string) {
	s := m.company
	s.T.Helper()
	m.checkPublic(p)
	for _, kind := range []artifact.Kind{artifact.Mod, artifact.Zip} {
		s.WantResponse(harness.CompanyLogin(p, token), harness.ArtifactPath(m.private, kind), http.StatusOK,
			string(s.Vault.Artifact(m.private, kind)))
	}

	s.WantStatus(p, zipAt(m.private), http.StatusUnauthorized)
	s.WantResponse(p, zipAt(m.denied), http.StatusForbidden, "suspicion")
	s.WantResponse(p, zipAt(m.removed), http.StatusForbidden, "licence")
}

func (m ruledModules) checkPublic(p *harness.Process) {
	s := m.company
	s.T.Helper()
	for _, kind := range []artifact.Kind{artifact.Mod, artifact.Zip} {
		s.WantResponse(p, harness.ArtifactPath(m.public, kind), http.StatusOK,
			string(s.Upstream.Artifact(m.public, kind)))
	}
	s.WantResponse(p, lookupPath(m.public), http.StatusOK, s.Record(m.public))
}
