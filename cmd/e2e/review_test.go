//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/poll"
)

// versionWithFunc returns a version in txtar form that declares one function.
func versionWithFunc(path, version, name string) string {
	return fmt.Sprintf("%s@%s\n-- go.mod --\nmodule %[1]s\n-- a.go --\npackage a\nfunc %[3]s() {}\n", path, version, name)
}

func wantReviewPage(s *harness.Company, p *harness.Process, url string, want int, texts ...string) {
	s.T.Helper()
	status, page := s.GetHTML(p, url)
	if status != want {
		s.T.Fatalf("%s: %d, want %d\n%s", url, status, want, page)
	}
	s.WantContains(page, texts...)
}

// An admin reads versions that were never stored, and they stay out of reach for all others.
func TestReviewOpensNothingForOthers(t *testing.T) {
	t.Parallel()
	const path, open = "example.com/lib", harness.CompanyHost + "/open/lib"
	o := newBranchOffice(t, "*")
	old := o.Add(versionWithFunc(path, "v1.0.0", "Old"))
	held := o.Add(versionWithFunc(path, "v1.1.0", "InHeld"))
	denied := o.Add(versionWithFunc(path, "v1.2.0", "InDenied"))
	private := o.Vault.Add(versionWithFunc(open, "v1.2.0", "InPrivate"))

	for k := artifact.Info; k <= artifact.Zip; k++ {
		o.WantStatus(o.centre, harness.ArtifactPath(old, k), http.StatusOK)
	}
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", "rules: [{deny: '*', versions: '>=v1.2.0'}, {hold: '*', for: 7d}]"))
	admin := harness.CompanyLogin(o.centre, strings.TrimSpace(o.runAtCentre("token", "add", "ops", "--admin")))
	edge := o.startEdge()
	o.WaitStatus(edge, harness.ArtifactPath(old, artifact.Zip), http.StatusOK)
	o.WantStatus(o.centre, harness.ArtifactPath(held, artifact.Zip), http.StatusForbidden)

	for mv, name := range map[module.Version]string{held: "InHeld", denied: "InDenied", private: "InPrivate"} {
		zip := harness.ArtifactPath(mv, artifact.Zip)
		asked := func() int { return o.Upstream.Count(zip) + o.Vault.Count(zip) }
		pages := []string{"/diff/" + mv.Path + "?to=" + mv.Version, "/src/" + mv.String() + "/a.go", "/pkg/" + mv.String()}

		wantReviewPage(o.Company, o.centre, pages[0], http.StatusForbidden)
		before := asked()
		for _, page := range pages {
			wantReviewPage(o.Company, admin, page, http.StatusOK, name)
			wantReviewPage(o.Company, o.centre, page, http.StatusForbidden)
		}
		if before != 0 || asked() != 1 {
			t.Errorf("%s: %d downloads before the review and %d after it, want 0 and 1", mv, before, asked())
		}
		audit := o.runAtCentre("cluster", "audit")
		if !harness.HasLine(audit, "ops", "view refused source", mv.String()) {
			t.Errorf("the audit lacks %s:\n%s", mv, audit)
		}

		for _, p := range []*harness.Process{o.centre, admin, edge} {
			o.WantStatus(p, zip, http.StatusForbidden)
		}
		bundle := filepath.Join(o.Dir, name+".tar")
		out, _ := o.Site.RunWithExitCode("export", bundle, mv.String(), "--with-private", open, "--data-dir", o.Data)
		if !harness.HasLine(out, mv.String(), "is refused") {
			t.Errorf("%s is exported: %s", mv, out)
		}
	}

	o.runAtCentre("remove", held.String(), "--reason", "has a password")
	wantReviewPage(o.Company, admin, "/src/"+held.String()+"/a.go", http.StatusForbidden, "was removed")

	o.runAtCentre("policy", "apply", o.Write("policy.yaml", "rules: []"))
	o.WantStatus(o.centre, "/cached-only"+harness.ArtifactPath(denied, artifact.Zip), http.StatusNotFound)
	o.WantStatus(o.centre, harness.ArtifactPath(denied, artifact.Zip), http.StatusOK)
}

// A mirror that cannot get a refused zip says where the review works. An obeying site has no admins.
func TestReviewWithoutUpstream(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, "*")
	mv := o.Add(versionWithFunc("example.com/lib", "v1.0.0", "Refused"))
	page := "/diff/" + mv.Path + "?to=" + mv.Version
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", "rules: [{deny: '*'}]"))
	token := strings.TrimSpace(o.runAtCentre("token", "add", "ops", "--admin"))

	site := o.waitReady(o.launch("--follow", o.link.URL, "--obey"))
	o.WaitStatus(site, page, http.StatusForbidden)
	wantReviewPage(o.Company, harness.CompanyLogin(site, token), page, http.StatusForbidden, "Only an admin")
	o.MustStop(site)

	o.Upstream.Status(harness.ArtifactPath(mv, artifact.Zip), http.StatusForbidden, "refused by another mirror")
	wantReviewPage(o.Company, harness.CompanyLogin(o.centre, token), page, http.StatusForbidden, "review it there")

	o.MustStop(o.centre)
	offline := harness.CompanyLogin(o.Start("--offline"), token)
	wantReviewPage(o.Company, offline, page, http.StatusNotFound, "review it on a mirror that has an upstream")
}

// Each node reviews by itself, shows only verified bytes, and keeps few copies.
func TestReviewWithFaults(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	s.StartNodes(s.Nodes...)
	s.WaitVoters(3)

	first := s.Nodes[0]
	s.MustRun(s.ArgsFor(first, "policy", "apply", s.Write("policy.yaml", "rules: [{deny: '*'}]"))...)
	token := strings.TrimSpace(s.MustRun(s.ArgsFor(first, "token", "add", "ops", "--admin")...))
	admin := harness.CompanyLogin(first.Process, token)
	page := func(mv module.Version) string { return "/diff/" + mv.Path + "?to=" + mv.Version }
	add := func(name string) module.Version { return s.Add(versionWithFunc("example.com/"+name, "v1.0.0", "Real")) }

	good := add("good")
	for _, n := range s.Nodes {
		s.WaitStatus(harness.CompanyLogin(n.Process, token), page(good), http.StatusOK)
		s.WantStatus(n.Process, harness.ArtifactPath(good, artifact.Zip), http.StatusForbidden)
	}

	forged, cut, malware := add("forged"), add("cut"), add("malware")
	s.Upstream.Tamper(forged, artifact.Zip, func([]byte) []byte { return mirrortest.HonestZip(forged) })
	s.Upstream.Truncate(cut, artifact.Zip, 20)
	s.Upstream.Status(harness.ArtifactPath(malware, artifact.Zip), http.StatusForbidden, mirrortest.MalwareText)
	wantReviewPage(s, admin, page(forged), http.StatusForbidden, "checksum mismatch", "do not approve")
	wantReviewPage(s, admin, page(cut), http.StatusServiceUnavailable, "try again")
	wantReviewPage(s, admin, page(malware), http.StatusForbidden, "cannot be fetched", "malicious")
	wantReviewPage(s, admin, "/diff/"+good.Path+"?to=v1.9.9", http.StatusNotFound, "cannot be fetched")

	s.Upstream.Heal()
	for _, mv := range []module.Version{forged, cut, malware} {
		wantReviewPage(s, admin, page(mv), http.StatusOK, "Real")
	}

	for i := range 6 {
		wantReviewPage(s, admin, page(add(fmt.Sprint("more", i))), http.StatusOK, "Real")
	}
	poll.WaitFor(t, "8 of 10 copies", func() bool {
		copies, _ := filepath.Glob(filepath.Join(first.Dir, "tmp", "draft-*"))
		return len(copies) == 8
	})
	wantReviewPage(s, admin, page(good), http.StatusOK, "Real")
}
