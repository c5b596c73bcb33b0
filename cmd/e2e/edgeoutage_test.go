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
)

// awaitSaved waits until a file of the edge's link has a text, and returns the file.
func (o *branchOffice) awaitSaved(name, text string) (file string) {
	o.T.Helper()
	harness.Soon(o.T, text+" in "+name, func() bool {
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

	o.End(o.centre)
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
	o.Want(harness.CompanyLogin(o.centre, job("team/lib")), zipAt(lib), http.StatusOK)

	edge := o.startEdge()
	o.builds(edge, job("team/lib"), lib)
	if saved := o.awaitSaved("tokens.json", "jwks"); strings.Contains(saved[strings.Index(saved, `"issuers"`):], "payroll") {
		t.Errorf("the edge knows a rule beyond its right: %s", saved)
	}

	o.cut()
	issuer.Close()
	o.End(edge)
	edge = o.startEdge()
	o.builds(edge, job("team/lib"), lib)
	o.Want(harness.CompanyLogin(edge, job("team/other")), zipAt(lib), http.StatusForbidden)
	o.Want(harness.CompanyLogin(edge, job("payroll")), zipAt(lib), http.StatusServiceUnavailable)
}

// An edge installs a tool that only clients of the centre have used, and keeps to the retractions
// of a version that it has no zip of.
func TestCutOffEdgeInstalls(t *testing.T) {
	t.Parallel()
	const tool = "example.com/tool"
	o := newBranchOffice(t, harness.CompanyHost)
	for i, retract := range []string{"", "", "retract v1.1.0\n"} {
		m := o.Add(fmt.Sprintf("%s\n-- go.mod --\nmodule %s\n%s-- cmd/gen/m.go --\npackage main\nfunc main() {}\n", tagOf(tool, i), tool, retract))
		o.Want(o.centre, modAt(m), http.StatusOK)
		if retract == "" {
			o.Want(o.centre, zipAt(m), http.StatusOK)
		}
	}

	o.Want(o.centre, "/"+tool+"/@v/list", http.StatusOK)
	noModules := []string{"/example.com/@v/list", "/" + tool + "/cmd/@v/list", "/" + tool + "/cmd/gen/@v/list"}
	for _, path := range noModules {
		o.Want(o.centre, path, http.StatusNotFound)
	}

	edge := o.startEdge("--no-look-ahead")
	for i := range 2 {
		o.Want(edge, modAt(tagOf(tool, i)), http.StatusOK)
		o.Want(edge, zipAt(tagOf(tool, i)), http.StatusOK)
	}
	o.Becomes(edge, "/cached-only"+modAt(tagOf(tool, 2)), http.StatusOK)
	for _, path := range noModules {
		harness.Soon(t, path, func() bool {
			_, body := o.Get(edge, "/cached-only"+path)
			return strings.Contains(body, "no such module")
		})
	}

	o.cut()
	laptop := o.builds(edge, "none")
	for args, want := range map[string]string{"install -n " + tool + "/cmd/gen@v1.0.0": "", "get " + tool + "/cmd/gen": tool + " v1.0.0"} {
		if err := laptop.Run(args, want); err != nil {
			t.Error(err)
		}
	}
}

// A vulnerable version is served while its fix is held, and refused once the hold is lifted.
func TestEdgeWaitsForHeldFix(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	old, fix := o.AddPublic("lib"), o.Add("example.com/lib@v1.1.0\n-- a.go --\npackage a\n")
	edge := o.startEdge()
	o.Want(edge, zipAt(old), http.StatusOK)
	o.Want(edge, infoAt(fix), http.StatusOK)

	fixable := fmt.Sprintf("rules:\n- {advisories: %s, refuse: fixable}\n", o.Write("feed.json", advisoryFixedIn(1, fix)))
	o.atCentre("policy", "apply", o.Write("policy.yaml", fixable+"- {hold: '*', for: 7d}"))
	o.Becomes(edge, infoAt(fix), http.StatusForbidden)
	o.awaitSaved("findings.json", `"fixes"`)
	o.Want(edge, zipAt(old), http.StatusOK)

	o.atCentre("policy", "apply", o.Write("policy.yaml", fixable))
	o.Becomes(edge, "/cached-only"+zipAt(old), http.StatusForbidden)
	o.Want(edge, zipAt(fix), http.StatusOK)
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
	o.End(o.centre)
	o.startCentre("--refusals-to", hook.URL)
	o.atCentre("policy", "apply", o.Write("policy.yaml", fmt.Sprintf("rules: [{deny: [%s, %s], reason: broken}]", denied.Path, secret.Path)))

	edge := o.startEdge()
	for m, want := range map[module.Version]string{denied: `"reason":"broken"`, secret: `"module":"(private)"`} {
		o.Want(edge, zipAt(m), http.StatusForbidden)
		select {
		case event := <-events:
			o.Has(event, want, `"edge":"office"`)
		case <-time.After(time.Minute):
			t.Fatalf("the refusal of %s has not arrived", m)
		}
	}

	o.Want(edge, zipAt(stored), http.StatusOK)
	o.atCentre("token", "revoke", "office")
	harness.Soon(t, "the revocation", func() bool { return o.status(edge).Centre.Revoked })
	later := o.AddPublic("later")
	o.Says(edge, zipAt(later), http.StatusServiceUnavailable, "the token of this edge")
	o.Want(edge, zipAt(stored), http.StatusOK)

	o.newToken("again", harness.CompanyHost)
	o.Becomes(edge, zipAt(later), http.StatusOK)
}

// After a restore, the centre may have packed the same files differently.
func TestEdgeTakesRepackedZip(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	sources := map[module.Version]*mirrortest.Upstream{o.AddPublic("lib"): o.Upstream, o.AddPrivate("open/lib"): o.Vault}
	edge := o.startEdge()
	for m := range sources {
		o.Want(edge, zipAt(m), http.StatusOK)
	}

	o.End(edge)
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
			if o.Want(edge, zipAt(m), http.StatusOK) != string(repacked) {
				t.Errorf("%s: the edge does not send the bytes of the centre", m)
			}
		}
	}
	if problems := o.status(edge).Problems; len(problems) > 0 {
		t.Errorf("the edge has problems: %q", problems)
	}
}
