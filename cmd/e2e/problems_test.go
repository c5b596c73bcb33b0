package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// Each problem reaches status, cluster status and its exit code, doctor, the page and the metrics.
// A node that lacks a private entry sends no private name to the upstream.
func TestProblemsReachEveryPlace(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	first, odd := s.Nodes[0], s.Nodes[2]
	s.Source = append(s.Source, "--vulndb", filepath.Join(s.Dir, "missing.zip"))
	first.Extra, s.Nodes[1].Extra = []string{s.PrivateFlag(), s.KeyFlag()}, []string{s.PrivateFlag()}
	s.Run()
	s.Voters(3)
	stored, unknown := s.AddPrivate("open/lib"), s.AddPrivate("open/unknown")
	s.Becomes(first.Process, harness.CompanyDB+"/supported", http.StatusOK)
	s.Becomes(first.Process, harness.ArtifactPath(stored, artifact.Zip), http.StatusOK)

	shows := func(n *harness.Node, kind, text string) {
		t.Helper()
		s.Sees(n, text, func(v cluster.View) bool { return strings.Contains(strings.Join(v.Problems, "\n"), text) })
		s.Has(s.Does("status", "--data-dir", n.Dir), "PROBLEM", text)
		if out, err := s.Command(n, "status"); err == nil || !strings.Contains(out, text) {
			t.Errorf("cluster status: %v, want a failure with %q:\n%s", err, text, out)
		}
		out, _, _ := s.Modmirror("doctor", "--offline", "--data-dir", n.Dir) // other checks may fail
		s.Has(out, n.Name+" reports: ", text)
		s.Await("the page with "+text, func() bool {
			_, page, err := harness.CompanyGet(t.Context(), n.Process, "/health", "Accept", "text/html")
			return err == nil && strings.Contains(string(page), text)
		}, n.Output)
		// The view also has the problems of other nodes, which can notice a fault before n does.
		wantOnPage(s.PolicySite, n.Process, "/metrics", fmt.Sprintf("modmirror_problems{kind=%q} 1", kind))
	}
	shows(odd, "settings", "differs between n1, n2 and n3")
	shows(first, "advisories", "n1, n2, n3: an advisory feed or --vulndb has no copy")

	for _, path := range []string{"/" + stored.Path + "/@v/list", "/" + stored.Path + "/pkg/@latest", harness.ArtifactPath(unknown, artifact.Zip), companyLookup(stored), lookupPath(unknown)} {
		if status, body := s.Get(odd.Process, path); status == http.StatusOK || status == http.StatusNotFound {
			t.Errorf("GET %s without the entry: %d %s", path, status, body)
		}
	}

	s.End(first.Process)
	shows(odd, "own-sumdb-key", "no node that answers has its key")
	_, warnings, err := s.Modmirror(s.At(s.Leader(), "remove", "example.com/m@v1.0.0", "--reason", "secret")...)
	if err != nil || !strings.Contains(warnings, "node n1 does not have this change yet: it does not answer") {
		t.Errorf("remove while n1 is down: %v\n%s", err, warnings)
	}

	s.End(s.Nodes[1].Process)
	s.End(odd.Process)
	s.Launch(odd) // without peers, the node can rely only on its catalog
	s.Await("a node that serves", func() bool {
		code, _ := harness.HTTPStatus(t.Context(), odd.URL+"/status")
		return code == http.StatusOK
	}, odd.Output)
	for _, path := range []string{"/" + stored.Path + "/@v/list", "/" + stored.Path + "/pkg/@latest", "/" + stored.Path + "/@v/main.info", lookupPath(stored)} {
		s.Get(odd.Process, path)
	}
	if asked := s.Asked(harness.CompanyHost); asked > 0 {
		t.Errorf("the upstream got %d requests with private names", asked)
	}
}

func TestRefusedCredentialsAreProblem(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	zip := harness.ArtifactPath(s.AddPrivate("open/lib"), artifact.Zip)
	p := s.Start(s.PrivateFlag())
	s.Vault.Status("/"+harness.CompanyHost+"/", http.StatusForbidden, "expired")
	s.Want(p, zip, http.StatusBadGateway)
	s.Has(s.Does("status", "--data-dir", s.Data), "PROBLEM", "/open refuses the mirror's credentials")
	s.Vault.Heal()
	s.Want(p, zip, http.StatusOK)
	s.Says(p, "/status", http.StatusOK, `"problems": []`)
}

func TestCommandsOnTheNodeNeedNoLogin(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	m := s.AddPublic("lib")
	p := s.Start("--require-login")
	s.Becomes(harness.CompanyLogin(p, s.Reader("dev", "*")), harness.ArtifactPath(m, artifact.Zip), http.StatusOK)
	s.Want(p, "/status", http.StatusUnauthorized)
	s.Has(s.Does("status", "--data-dir", s.Data), "1 module versions")
	s.Has(s.Does("prove", m.String(), "--data-dir", s.Data, "--sumdb", s.DB.Key()), m.Path)
	wantFailure(s.PolicySite.Cluster.Site, "401", "status", "--server", p.URL)
}
