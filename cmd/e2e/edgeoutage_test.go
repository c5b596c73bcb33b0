//go:build long

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/oidc/oidctest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/poll"
)

// waitSaved waits until a file of the edge's link has a text, and returns the file.
func (o *branchOffice) waitSaved(name, text string) (file string) {
	o.T.Helper()
	poll.WaitFor(o.T, text+" in "+name, func() bool {
		b, _ := os.ReadFile(filepath.Join(o.dir, "edge", name))
		file = string(b)
		return strings.Contains(file, text)
	})
	return file
}

// A restarted edge that reaches neither its centre nor the issuer admits jobs that it has never seen.
func TestEdgeVerifiesJobsAlone(t *testing.T) {
	t.Parallel()
	const team = harness.CompanyHost + "/team"
	o, issuer := newBranchOffice(t, team), oidctest.New(t, oidctest.Behavior{})
	lib := o.AddPrivate("team/lib")
	job := func(project string) string { return issuer.JobToken(map[string]any{"project": project}) }

	o.MustStop(o.centre)
	o.centre = o.Start("--config", o.Write("oidc.yaml", fmt.Sprintf(`
private: [{match: %[1]s, upstream: %[2]q}]
oidc:
  - issuer: %[3]s
    audience: mirror
    own: true
    rules:
      - {claims: {project: "team/*"}, read: ["%[1]s/{project}", %[1]s/payroll]}
      - {claims: {project: payroll}, read: [%[1]s/payroll]}
`, harness.CompanyHost, o.Vault.URL(), issuer.URL)))
	o.connect()
	o.WantStatus(harness.CompanyLogin(o.centre, job("team/lib")), zipAt(lib), http.StatusOK)

	edge := o.startEdge()
	o.downloadWithGo(edge, job("team/lib"), lib)
	if saved := o.waitSaved("tokens.json", "jwks"); strings.Contains(saved[strings.Index(saved, `"issuers"`):], "payroll") {
		t.Errorf("the edge knows a rule beyond its right: %s", saved)
	}

	o.cut()
	issuer.Close()
	o.MustStop(edge)
	edge = o.startEdge()
	o.downloadWithGo(edge, job("team/lib"), lib)
	o.WantStatus(harness.CompanyLogin(edge, job("team/other")), zipAt(lib), http.StatusForbidden)
	o.WantStatus(harness.CompanyLogin(edge, job("payroll")), zipAt(lib), http.StatusServiceUnavailable)
}

// An edge installs a tool that only clients of the centre have used, and keeps to the retractions
// of a version that it has no zip of.
func TestCutOffEdgeInstalls(t *testing.T) {
	t.Parallel()
	const tool = "example.com/tool"
	o := newBranchOffice(t, harness.CompanyHost)
	for i, retract := range []string{"", "", "retract [v1.1.0, v1.2.0]\n"} {
		m := o.Add(fmt.Sprintf("%s\n-- go.mod --\nmodule %s\n%s-- cmd/gen/m.go --\npackage main\nfunc main() {}\n", tagOf(tool, i), tool, retract))
		o.WantStatus(o.centre, modAt(m), http.StatusOK)
		if retract == "" {
			o.WantStatus(o.centre, zipAt(m), http.StatusOK)
		}
	}

	o.WantStatus(o.centre, "/"+tool+"/@v/list", http.StatusOK)
	noModules := []string{"/example.com/@v/list", "/" + tool + "/cmd/@v/list", "/" + tool + "/cmd/gen/@v/list"}
	for _, path := range noModules {
		o.WantStatus(o.centre, path, http.StatusNotFound)
	}

	edge := o.startEdge("--no-look-ahead")
	for i := range 2 {
		o.WantStatus(edge, modAt(tagOf(tool, i)), http.StatusOK)
		o.WantStatus(edge, zipAt(tagOf(tool, i)), http.StatusOK)
	}
	o.WaitStatus(edge, "/cached-only"+modAt(tagOf(tool, 2)), http.StatusOK)
	for _, path := range noModules {
		poll.WaitFor(t, path, func() bool {
			_, body := o.Get(edge, "/cached-only"+path)
			return strings.Contains(body, "no such module")
		})
	}

	o.cut()
	laptop := o.downloadWithGo(edge, "none")
	for args, want := range map[string]string{"install -n " + tool + "/cmd/gen@v1.0.0": "", "get " + tool + "/cmd/gen": tool + " v1.0.0"} {
		if err := laptop.Run(args, want); err != nil {
			t.Error(err)
		}
	}
}

func TestEdgeRepeatsLastResponses(t *testing.T) {
	t.Parallel()
	const branch, missing = "/example.com/lib/@v/main.info", "/example.com/later/@v/list"
	o := newBranchOffice(t, harness.CompanyHost)
	o.MustStop(o.centre)
	o.startCentre("--list-ttl=1ms", "--not-found-ttl=1ms")
	lib := o.AddPublic("lib")
	o.Upstream.Alias(lib.Path, "main", lib.Version)

	wantResponses := func(p *harness.Process, stale string) {
		t.Helper()
		for path, status := range map[string]int{branch: http.StatusOK, missing: http.StatusNotFound} {
			resp, err := p.HTTP().Get(p.URL + path)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != status || resp.Header.Get(artifact.StaleHeader) != stale {
				t.Fatalf("GET %s = %d with %v, want %d and stale = %q", path, resp.StatusCode, resp.Header, status, stale)
			}
		}
		o.WantStatus(p, modAt(lib), http.StatusOK)
		o.WantStatus(p, zipAt(lib), http.StatusOK)
	}
	wantResponses(o.centre, "")

	// The edge passes on what its primary repeats, and does not keep it.
	edge := o.startEdge()
	o.Upstream.Down(true)
	wantResponses(edge, "true")
	o.Upstream.Down(false)
	wantResponses(edge, "")

	o.cut()
	o.MustStop(edge)
	wantResponses(o.startEdge(), "true")

	o.Upstream.Down(true)
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", "rules: [{deny: "+lib.Path+", reason: broken}]"))
	o.WaitStatus(o.centre, branch, http.StatusForbidden)
}

// A vulnerable version is served while its fix is held, and refused once the hold is lifted.
func TestEdgeWaitsForHeldFix(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	old, fix := o.AddPublic("lib"), o.Add("example.com/lib@v1.1.0\n-- a.go --\npackage a\n")
	edge := o.startEdge()
	o.WantStatus(edge, zipAt(old), http.StatusOK)
	o.WantStatus(edge, infoAt(fix), http.StatusOK)

	fixable := fmt.Sprintf("rules:\n- {advisories: %s, refuse: fixable}\n", o.Write("feed.json", advisoryFixedIn(1, fix)))
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", fixable+"- {hold: '*', for: 7d}"))
	o.WaitStatus(edge, infoAt(fix), http.StatusForbidden)
	o.waitSaved("findings.json", `"fixes"`)
	o.WantStatus(edge, zipAt(old), http.StatusOK)

	o.runAtCentre("policy", "apply", o.Write("policy.yaml", fixable))
	o.WaitStatus(edge, "/cached-only"+zipAt(old), http.StatusForbidden)
	o.WantStatus(edge, zipAt(fix), http.StatusOK)
}

func TestEdgeReportsRefusalsAndStopsFetching(t *testing.T) {
	t.Parallel()
	events := make(chan string, 10)
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		events <- string(b)
	}))
	defer hook.Close()

	o := newBranchOffice(t, harness.CompanyHost)
	stored, denied, secret := o.AddPublic("stored"), o.AddPublic("denied"), o.AddPrivate("open/lib")
	o.MustStop(o.centre)
	o.startCentre("--refusals-to", hook.URL)
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", fmt.Sprintf("rules: [{deny: [%s, %s], reason: broken}]", denied.Path, secret.Path)))

	edge := o.startEdge()
	for m, want := range map[module.Version]string{denied: `"reason":"broken"`, secret: `"module":"(private)"`} {
		o.WantStatus(edge, zipAt(m), http.StatusForbidden)
		select {
		case event := <-events:
			o.WantContains(event, want, `"edge":"office"`)
		case <-time.After(time.Minute):
			t.Fatalf("the refusal of %s has not arrived", m)
		}
	}

	o.WantStatus(edge, zipAt(stored), http.StatusOK)
	o.runAtCentre("token", "revoke", "office")
	poll.WaitFor(t, "the revocation", func() bool { return o.status(edge).Centre.Revoked })
	later := o.AddPublic("later")
	o.WantResponse(edge, zipAt(later), http.StatusServiceUnavailable, "the token of this edge")
	o.WantStatus(edge, zipAt(stored), http.StatusOK)

	o.newToken("again", harness.CompanyHost)
	o.WaitStatus(edge, zipAt(later), http.StatusOK)
}

// After a restore, the centre may have packed the same files differently.
func TestEdgeTakesRepackedZip(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	sources := map[module.Version]*mirrortest.Upstream{o.AddPublic("lib"): o.Upstream, o.AddPrivate("open/lib"): o.Vault}
	edge := o.startEdge()
	for m := range sources {
		o.WantStatus(edge, zipAt(m), http.StatusOK)
	}

	o.MustStop(edge)
	for _, file := range harness.StoredBlobs(t, o.dir) {
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
	edge = o.startEdge()

	for m, source := range sources {
		repacked := slices.Clone(source.Artifact(m, artifact.Zip))
		repacked[10]++ // the time of the first file
		o.forged.Store(zipAt(m), repacked)
		for range 2 {
			if o.WantStatus(edge, zipAt(m), http.StatusOK) != string(repacked) {
				t.Errorf("%s: the edge does not send the bytes of the centre", m)
			}
		}
	}
	if problems := o.status(edge).Problems; len(problems) > 0 {
		t.Errorf("the edge has problems: %q", problems)
	}
}
