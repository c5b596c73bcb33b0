//go:build long

package e2e

import (
	"net/http"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/sumdb/sumdbtest"
)

// A lookup of a public version fetches no artifact. A lookup of a private version stores the zip.
func TestOwnLookupFetchesLittle(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	public, private := s.AddPublic("a"), s.AddPrivate("open/a")
	p := s.Start(s.KeyFlag(), s.PrivateFlag())
	s.WaitSigned(p, 0)
	for _, m := range []module.Version{public, private} {
		s.WantResponse(p, companyLookup(m), http.StatusOK, s.Record(m))
	}
	s.WantStatus(p, "/cached-only"+harness.ArtifactPath(private, artifact.Zip), http.StatusOK)
	s.WantStatus(p, "/cached-only"+harness.ArtifactPath(public, artifact.Mod), http.StatusNotFound)
	s.MustStop(p)
	if n := s.UpstreamRequests("/@v/"); n != 0 {
		t.Errorf("the upstream got %d requests for artifacts", n)
	}
	s.WantCleanFsck()

	p = s.Start(s.PrivateFlag(), "--offline")
	for _, m := range []module.Version{public, private} {
		s.WantResponse(p, companyLookup(m), http.StatusOK, s.Record(m))
	}
}

// Without a proof in the public database nothing is appended, and the answer is no 404.
func TestOwnLookupNeedsPublicProof(t *testing.T) {
	t.Parallel()
	m := module.Version{Path: "example.com/hello", Version: "v1.0.0"}
	for name, lies := range map[string]sumdbtest.Lies{
		"a forged record": {Records: map[module.Version]string{m: sumdbtest.Text(m, sumdbtest.Sum("zip"), sumdbtest.Sum("mod"))}},
		"another key":     {WrongKey: true},
		"missing tiles":   {TilesMissing: true},
		"an outage":       {Down: true},
		"silence":         {Silent: "lookup"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := harness.NewCompany(t, 0)
			s.DB.Lie(lies)
			p := s.Start(s.KeyFlag(), "--lookup-timeout", "500ms")
			s.WaitSigned(p, 0)
			if status, body := s.Get(p, companyLookup(m)); status != http.StatusForbidden && status < http.StatusBadGateway {
				t.Errorf("lookup: %d %s", status, body)
			}
			s.WantStatus(p, harness.CompanyDB+"/tile/8/0/000.p/1", http.StatusNotFound)
			p.Kill() // a running mirror pauses for seconds after an outage
			s.DB.Lie(sumdbtest.Lies{})
			s.WantResponse(s.Start(s.KeyFlag()), companyLookup(m), http.StatusOK, s.Record(m))
		})
	}
}

// A lookup is 404 only if the source says that there is no such version.
func TestOwnLookupOfAbsentVersion(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start(s.KeyFlag(), s.PrivateFlag())
	s.WaitSigned(p, 0)
	s.WantStatus(p, harness.CompanyDB+"/lookup/example.com/hello@v1.9.9", http.StatusNotFound)
	s.WantStatus(p, harness.CompanyDB+"/lookup/"+harness.CompanyHost+"/open/absent@v1.0.0", http.StatusNotFound)
	s.Vault.Down(true)
	s.WantStatus(p, companyLookup(s.AddPrivate("open/a")), http.StatusServiceUnavailable)
	s.WantStatus(p, harness.CompanyDB+"/tile/8/0/000.p/1", http.StatusNotFound)
}

// The go command also needs the records of versions that it does not build.
func TestOwnLookupOfRefusedVersion(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start(s.KeyFlag(), s.PrivateFlag())
	s.WaitSigned(p, 0)
	removed := []module.Version{s.AddPublic("stored"), s.AddPrivate("open/stored"), s.AddPublic("unseen")}
	for _, m := range removed[:2] {
		s.WantStatus(p, harness.ArtifactPath(m, artifact.Zip), http.StatusOK)
	}
	for _, m := range removed {
		s.MustRun("remove", m.String(), "--reason", "has a password", "--data-dir", s.Data)
	}
	s.MustRun("policy", "apply", "--data-dir", s.Data, s.Write("policy.yaml", `contact: security@example.com
rules:
- {deny: example.com/denied, reason: unmaintained}
- {deny: `+harness.CompanyHost+`/open/denied, reason: unmaintained}
- {hold: example.com/young, for: 7d}
`))
	for _, m := range append(removed, s.AddPublic("denied"), s.AddPrivate("open/denied"), s.AddPublic("young")) {
		s.WantResponse(p, companyLookup(m), http.StatusOK, s.Record(m))
		s.WaitStatus(p, harness.ArtifactPath(m, artifact.Zip), http.StatusForbidden)
	}
}

// GOPRIVATE would turn verification off, so it is the advice only for modules that the own database cannot have.
func TestPublicLookupNamesOwnSumDB(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start(s.KeyFlag(), s.PrivateFlag("refused.example.test"))
	s.WaitSigned(p, 0)
	lookup := "/sumdb/" + harness.DatabaseName + "/lookup/"
	s.WantResponse(p, lookup+harness.CompanyHost+"/a@v1.0.0", http.StatusForbidden,
		"go env -w GOSUMDB="+s.Key.Verifier+"\n")
	s.WantResponse(p, lookup+"refused.example.test/a@v1.0.0", http.StatusForbidden, "GOPRIVATE")
}

// A release during a loss of the quorum cannot be signed. It must not break a command that has just worked.
func TestOwnSumDBLatestWithoutQuorum(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	m := s.AddPublic("tool")
	s.Source = append(s.Source, s.KeyFlag(), "--list-ttl", "1ms")
	s.StartNodes(s.Nodes...)
	s.WaitVoters(3)
	n := s.WaitLeader()
	s.WaitSigned(n.Process, 0)
	wantLatest := func() {
		t.Helper()
		if err := s.Laptop(n.URL, nil).Run("get "+m.Path+"@latest", m.Version); err != nil {
			t.Fatal(err)
		}
	}
	wantLatest()
	for _, other := range s.Nodes {
		if other != n {
			other.Kill()
		}
	}
	probe := companyLookup(s.AddPublic("probe"))
	for range 2 { // the first request outlasts the leadership, the second an election
		s.WantStatus(n.Process, probe, http.StatusServiceUnavailable)
	}
	s.Add(m.Path + "@v1.1.0\n-- go.mod --\nmodule " + m.Path + "\n-- a.go --\npackage a\n")
	wantLatest()
	s.WantResponse(n.Process, "/example.com/probe/@v/list", http.StatusOK, "v1.0.0")
}
