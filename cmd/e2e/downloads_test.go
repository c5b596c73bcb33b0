//go:build long

package e2e

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/store/dl"
)

const goArchive = "/dl/go1.99.10.linux-amd64.tar.gz"

func publishToolchains(s *harness.Site) {
	for _, release := range []string{"go1.9rc2", "go1.99.9", "go1.99.10", "go1.100rc1"} {
		mv := s.Upstream.AddToolchain(release)
		zip, mod := s.Upstream.Sums(mv)
		s.DB.Add(mv, zip, mod)
	}
}

// getWithHeader returns the body of a response that must have the given status.
func getWithHeader(t *testing.T, url, header, value string, status int) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set(header, value)

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		t.Fatalf("GET %s: %d %.300q, %v; want %d", url, resp.StatusCode, body, err, status)
	}
	return string(body)
}

func wantReleases(s *harness.Site, p *harness.Process, query string, want ...string) {
	s.T.Helper()
	var index []dl.Release
	err := json.Unmarshal([]byte(s.WantStatus(p, "/dl/?mode=json"+query, http.StatusOK)), &index)
	if err != nil || !slices.EqualFunc(index, want, func(r dl.Release, v string) bool { return r.Version == v }) {
		s.T.Errorf("the index is %v, %v; want %v", index, err, want)
	}
}

func TestGoDownloadIsTheToolchainModule(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, "*")
	publishToolchains(o.Site)
	wantReleases(o.Site, o.centre, "&include=all", "go1.100rc1", "go1.99.10", "go1.99.9", "go1.99.0", "go1.9rc2")
	wantReleases(o.Site, o.centre, "", "go1.99.10")

	archive := o.WantStatus(o.centre, goArchive, http.StatusOK)
	unpack := exec.CommandContext(t.Context(), "sh", "-c", "tar -xzf - && go/bin/go version && cat go/src/go.mod")
	unpack.Dir, unpack.Stdin = t.TempDir(), strings.NewReader(archive)
	out, _ := unpack.CombinedOutput()
	o.WantContains(string(out), "go version go1.99.10", "module std")
	o.WaitFor("the download in the ledger", func() bool {
		return strings.Contains(o.runAtCentre("who", "golang.org/toolchain"), "go1.99.10")
	}, o.centre.Output)

	sum := fmt.Sprintf("%x", sha256.Sum256([]byte(archive)))
	o.WantContains(o.WantStatus(o.centre, "/dl/?mode=json&include=all", http.StatusOK), `"sha256": "`+sum, `"sha256": ""`)
	o.WantStatus(o.centre, "/cached-only/golang.org/toolchain/@v/v0.0.1-go1.99.9.linux-amd64.zip", http.StatusNotFound)

	// An offline mirror lists the missing toolchain, and then serves it from a bundle.
	g := airGap{o.Company}
	inner, importBundle := g.startOffline("inner")
	o.WantStatus(inner, goArchive, http.StatusNotFound)
	g.export(exitOK, "bundle", o.Write("wanted", o.MustRun("wanted", "--data-dir", g.file("inner"))))
	importBundle(exitOK, g.file("bundle"), g.keyFlag())
	wantReleases(o.Site, inner, "&include=all", "go1.99.10")

	edge := o.startEdge()
	for name, p := range map[string]*harness.Process{"edge": edge, "offline mirror": inner} {
		if got := o.WantStatus(p, goArchive+".sha256", http.StatusOK); got != sum {
			t.Errorf("the %s sends the hash %q, want %q", name, got, sum)
		}
		if o.WantStatus(p, "/dl/go1.99.linux-amd64.tar.gz", http.StatusOK) != archive {
			t.Errorf("the %s sends other bytes for go1.99 than the centre for go1.99.10", name)
		}
	}

	o.runAtCentre("policy", "apply",
		o.Write("policy.yaml", "rules: [{deny: golang.org/toolchain, versions: v1.99.10}]"))
	o.WantResponse(o.centre, goArchive, http.StatusForbidden, "rule: deny")
	o.WantResponse(o.centre, goArchive+".sha256", http.StatusForbidden, "rule: deny")
	o.WaitStatus(edge, goArchive, http.StatusForbidden)
	wantReleases(o.Site, o.centre, "", "go1.99.9")

	forged := o.Upstream.AddToolchain("go1.98.0")
	_, modSum := o.Upstream.Sums(forged)
	o.DB.Add(forged, modSum, modSum)
	if status, body := o.Get(o.centre, "/dl/go1.98.0.linux-amd64.tar.gz"); !strings.Contains(body, "mismatch") {
		t.Errorf("a forged toolchain: %d %.200q, want a checksum mismatch", status, body)
	}
}

func TestGoDownloadIgnoresGitHubToken(t *testing.T) {
	t.Parallel()
	const secret = "ghs_ofTheJob"
	s := harness.NewSite(t)
	publishToolchains(s)

	for flag, status := range map[string]int{"--require-login=false": 200, "--require-login": 401} {
		accessLog := t.TempDir() + "/access.log"
		p := s.Start(flag, "--log-level=debug", "--access-log", accessLog)
		token := strings.TrimSpace(s.MustRun("token", "add", "ci-"+strings.ToLower(http.StatusText(status)),
			"--read", "corp.example", "--data-dir", s.Data))
		getWithHeader(t, p.URL+goArchive, "Authorization", "token "+token, http.StatusOK)

		var bodies string
		for range 30 { // if a verifier saw the token, the limit on wrong guesses would cause a 429
			bodies += getWithHeader(t, p.URL+goArchive, "Authorization", "token "+secret, status)
		}

		s.MustStop(p)
		lines := harness.ReadFile(t, accessLog)
		if !strings.Contains(lines, `"client":"token ci-`) {
			t.Errorf("%s: the access log does not name the token:\n%s", flag, lines)
		}
		if strings.Contains(bodies+lines+p.Output(), secret) {
			t.Errorf("%s: the GitHub token is in a response or the log", flag)
		}
	}
}

func TestGoDownloadOnEveryNode(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	publishToolchains(s.Site)
	s.StartNodes()
	s.WaitVoters(3)

	archive := s.WantStatus(s.Nodes[0].Process, goArchive, http.StatusOK)
	for _, n := range s.Nodes {
		wantReleases(s.Site, n.Process, "", "go1.99.10")
		if s.WantStatus(n.Process, goArchive, http.StatusOK) != archive {
			t.Errorf("%s sends other bytes than the first download had", n.Name)
		}
	}
}
