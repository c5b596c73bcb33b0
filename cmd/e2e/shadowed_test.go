//go:build long

package e2e

import (
	"net/http"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
)

// The mirror has stored public versions before it gets a private entry for their paths. A stranger
// published those of lib. The company published those of moved, and then made it private.
func TestPublicVersionsUnderPrivateEntry(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	const lib, moved = harness.CompanyHost + "/lib", harness.CompanyHost + "/moved"
	archive := func(path, version, goMod, text string) string {
		return path + "@" + version + "\n-- go.mod --\nmodule " + path + "\n" + goMod + "\n-- sub/a.go --\npackage sub // " + text + "\n"
	}
	lookup := func(path, version string) string { return companyLookup(module.Version{Path: path, Version: version}) }
	p := s.Start(s.KeyFlag(), "--no-look-ahead")
	s.WaitTreeSize(p)
	for _, m := range []module.Version{
		s.Add(archive(lib, "v1.0.0", "", "stranger")),
		s.Add(archive(lib, "v1.1.0", "retract v1.0.1", "stranger")),
		s.Add(archive(lib, "v1.9.0", "", "stranger")),
		s.Add(archive(lib+"/sub", "v1.0.1", "", "stranger")),
		s.Add(archive(moved, "v1.0.0", "", "ours")),
	} {
		for _, ext := range []string{".info", ".mod", ".zip"} {
			s.WantStatus(p, "/"+m.Path+"/@v/"+m.Version+ext, http.StatusOK)
		}
		s.WantStatus(p, companyLookup(m), http.StatusOK)
	}
	s.WantStatus(p, "/"+lib+"/@v/list", http.StatusOK)
	s.WantResponse(p, "/"+lib+"/@latest", http.StatusOK, "v1.9.0")
	s.Add(archive(moved, "v1.1.0", "", "ours"))
	s.WantStatus(p, "/"+moved+"/@v/v1.1.0.mod", http.StatusOK)                                   // its zip must come from the private source
	s.WantStatus(p, companyLookup(s.Add(archive(lib, "v1.8.0", "", "stranger"))), http.StatusOK) // only in the own log
	s.MustStop(p)

	for _, version := range []string{"v1.0.0", "v1.0.1", "v1.1.0"} {
		s.Vault.Add(archive(lib, version, "", "ours"))
	}
	s.Vault.Add(archive(moved, "v1.1.0", "", "ours"))
	asked := s.UpstreamRequests(harness.CompanyHost)
	anonymous := s.Start(s.KeyFlag(), s.PrivateFlag(), "--no-look-ahead")
	token := s.AddReadToken("dev", harness.CompanyHost)
	p = harness.CompanyLogin(anonymous, token)
	refused := func(path, version, why string) {
		t.Helper()
		for _, url := range []string{"/" + path + "/@v/" + version + ".mod", "/" + path + "/@v/" + version + ".zip",
			"/cached-only/" + path + "/@v/" + version + ".zip", "/prove/" + path + "@" + version, lookup(path, version)} {
			s.WantResponse(p, url, http.StatusForbidden, why)
			s.WantStatus(anonymous, url, http.StatusUnauthorized)
		}
		wantAbsent(s.PolicySite, s.WantStatus(p, "/index?private=1&parts=1", http.StatusOK),
			`"`+path+`","Version":"`+version)
	}
	onlyOurs := func() {
		t.Helper()
		if list := s.WantStatus(p, "/"+lib+"/@v/list", http.StatusOK); list != "v1.0.1\n" {
			t.Errorf("list = %q, want only v1.0.1", list)
		}
		s.WantResponse(p, "/"+lib+"/@latest", http.StatusOK, "v1.0.1")
		s.WantStatus(p, "/"+lib+"/@v/v1.0.0.info", http.StatusForbidden)
		s.WantStatus(p, lookup(lib, "v1.8.0"), http.StatusNotFound)
		s.WantStatus(p, lookup(lib, "v1.0.1"), http.StatusOK)
		// The go command asks whether each directory above a package is a module.
		for _, file := range []string{"@v/list", "@latest", "@v/v1.0.1.info"} {
			s.WantStatus(p, "/"+lib+"/sub/"+file, http.StatusNotFound)
		}
	}
	refused(lib, "v1.0.0", "modmirror private disown")
	refused(lib, "v1.9.0", "modmirror private disown")
	refused(moved, "v1.0.0", "modmirror private adopt")
	s.WantResponse(p, "/"+moved+"/@v/v1.0.0.info", http.StatusNotFound, "modmirror private adopt") // its tag is gone
	onlyOurs()
	waitPageContains(s.PolicySite, anonymous, "/status", "public versions under a private entry")
	wantAbsent(s.PolicySite, s.WantStatus(anonymous, "/status", http.StatusOK), lib)
	s.WaitFor("alarm in the log", func() bool { // the node logs after it has updated the status
		return harness.HasLine(anonymous.Output(), "level=ERROR", "public versions are stored under a private entry")
	}, anonymous.Output)

	private := func(args ...string) []string {
		return append(append([]string{"private"}, args...), "--data-dir", s.Data)
	}
	s.WantContains(s.MustRun(private("shadowed")...), lib+"@v1.9.0 ", moved+"@v1.1.0 ", "undecided")
	wantFailure(s.PolicySite.Cluster.Site, "no undecided public version", private("adopt", harness.CompanyHost+"/typo")...)
	s.WantContains(s.MustRun(private("disown", lib)...), lib+"/sub@v1.0.1", "disowned")
	wantAbsent(s.PolicySite, s.MustRun(private("adopt", harness.CompanyHost)...), lib)
	wantAbsent(s.PolicySite, s.WantStatus(anonymous, "/status", http.StatusOK), "public versions under a private entry")
	s.WantContains(s.MustRun("cluster", "audit", "--data-dir", s.Data), "disown: "+lib+" v1.0.0 v1.1.0 v1.9.0",
		"adopt: "+moved)

	refused(lib, "v1.0.0", "published by a stranger")
	onlyOurs()
	s.WantResponse(p, "/"+moved+"/@v/list", http.StatusOK, "v1.0.0\nv1.1.0\n")
	for _, url := range []string{"/" + moved + "/@v/v1.0.0.mod", "/" + moved + "/@v/v1.0.0.zip", "/" + moved + "/@v/v1.1.0.zip", lookup(moved, "v1.0.0")} {
		s.WantStatus(p, url, http.StatusOK)
		s.WantStatus(anonymous, url, http.StatusUnauthorized)
	}
	s.MustRun(private("disown", moved+"@v1.0.0")...)
	refused(moved, "v1.0.0", "published by a stranger")
	if n := s.UpstreamRequests(harness.CompanyHost) - asked; n > 0 {
		t.Errorf("the public upstream was asked %d times about private modules", n)
	}
}
