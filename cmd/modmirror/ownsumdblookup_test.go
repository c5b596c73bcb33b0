package main

import (
	"net/http"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/sumdbtest"
)

// A lookup of a public version fetches no artifact. That of a private one stores the zip.
func TestOwnLookupFetchesLittle(t *testing.T) {
	t.Parallel()
	s := newCompanySite(t, 0)
	public, private := s.addPublic("a"), s.addPrivate("open/a")
	p := s.start(s.keyFlag(), s.privateFlag())
	s.awaitSigned(p, 0)
	for _, m := range []module.Version{public, private} {
		s.says(p, companyLookup(m), http.StatusOK, s.record(m))
	}
	s.want(p, "/cached-only"+artifactPath(private, artifact.Zip), http.StatusOK)
	s.want(p, "/cached-only"+artifactPath(public, artifact.Mod), http.StatusNotFound)
	s.end(p)
	if n := s.asked("/@v/"); n != 0 {
		t.Errorf("the upstream got %d requests for artifacts", n)
	}
	s.wantClean()

	p = s.start(s.privateFlag(), "--offline")
	for _, m := range []module.Version{public, private} {
		s.says(p, companyLookup(m), http.StatusOK, s.record(m))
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
			s := newCompanySite(t, 0)
			s.db.Lie(lies)
			p := s.start(s.keyFlag(), "--lookup-timeout", "500ms")
			s.awaitSigned(p, 0)
			if status, body := s.get(p, companyLookup(m)); status != http.StatusForbidden && status < http.StatusBadGateway {
				t.Errorf("lookup: %d %s", status, body)
			}
			s.want(p, companyDB+"/tile/8/0/000.p/1", http.StatusNotFound)
			p.kill() // a running mirror pauses for seconds after an outage
			s.db.Lie(sumdbtest.Lies{})
			s.says(s.start(s.keyFlag()), companyLookup(m), http.StatusOK, s.record(m))
		})
	}
}

// A lookup is 404 only if the source says that there is no such version.
func TestOwnLookupOfAbsentVersion(t *testing.T) {
	t.Parallel()
	s := newCompanySite(t, 0)
	p := s.start(s.keyFlag(), s.privateFlag())
	s.awaitSigned(p, 0)
	s.want(p, companyDB+"/lookup/example.com/hello@v1.9.9", http.StatusNotFound)
	s.want(p, companyDB+"/lookup/"+companyHost+"/open/absent@v1.0.0", http.StatusNotFound)
	s.vault.Down(true)
	s.want(p, companyLookup(s.addPrivate("open/a")), http.StatusServiceUnavailable)
	s.want(p, companyDB+"/tile/8/0/000.p/1", http.StatusNotFound)
}

// The go command also needs the records of versions that it does not build.
func TestOwnLookupOfRefusedVersion(t *testing.T) {
	t.Parallel()
	s := newCompanySite(t, 0)
	p := s.start(s.keyFlag(), s.privateFlag())
	s.awaitSigned(p, 0)
	removed := []module.Version{s.addPublic("stored"), s.addPrivate("open/stored"), s.addPublic("unseen")}
	for _, m := range removed[:2] {
		s.want(p, artifactPath(m, artifact.Zip), http.StatusOK)
	}
	for _, m := range removed {
		s.does("remove", m.String(), "--reason", "has a password", "--data-dir", s.data)
	}
	s.does("policy", "apply", "--data-dir", s.data, s.write("policy.yaml", `contact: security@example.com
rules:
- {deny: example.com/denied, reason: unmaintained}
- {deny: `+companyHost+`/open/denied, reason: unmaintained}
- {hold: example.com/young, for: 7d}
`))
	for _, m := range append(removed, s.addPublic("denied"), s.addPrivate("open/denied"), s.addPublic("young")) {
		s.says(p, companyLookup(m), http.StatusOK, s.record(m))
		s.becomes(p, artifactPath(m, artifact.Zip), http.StatusForbidden)
	}
}

// GOPRIVATE would turn verification off, so it is the advice only for modules that the own database cannot have.
func TestPublicLookupNamesOwnSumDB(t *testing.T) {
	t.Parallel()
	s := newCompanySite(t, 0)
	p := s.start(s.keyFlag(), s.privateFlag("refused.example.test"))
	s.awaitSigned(p, 0)
	lookup := "/sumdb/" + databaseName + "/lookup/"
	s.says(p, lookup+companyHost+"/a@v1.0.0", http.StatusForbidden, "go env -w GOSUMDB="+s.key.Verifier+"\n")
	s.says(p, lookup+"refused.example.test/a@v1.0.0", http.StatusForbidden, "GOPRIVATE")
}

// A release during a loss of the quorum cannot be signed. It must not break a command that has just worked.
func TestOwnSumDBLatestWithoutQuorum(t *testing.T) {
	t.Parallel()
	s := newCompanySite(t, 3)
	m := s.addPublic("tool")
	s.source = append(s.source, s.keyFlag(), "--list-ttl", "1ms")
	s.run(s.nodes...)
	s.voters(3)
	n := s.leader()
	s.awaitSigned(n.process, 0)
	wantLatest := func() {
		t.Helper()
		if err := s.laptop(n.url, nil).run("get "+m.Path+"@latest", m.Version); err != nil {
			t.Fatal(err)
		}
	}
	wantLatest()
	for _, other := range s.nodes {
		if other != n {
			other.kill()
		}
	}
	probe := companyLookup(s.addPublic("probe"))
	for range 2 { // the first outlasts the leadership, the second an election
		s.want(n.process, probe, http.StatusServiceUnavailable)
	}
	s.add(m.Path + "@v1.1.0\n-- go.mod --\nmodule " + m.Path + "\n-- a.go --\npackage a\n")
	wantLatest()
	s.says(n.process, "/example.com/probe/@v/list", http.StatusOK, "v1.0.0")
}
