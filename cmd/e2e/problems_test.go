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
	s.Source = append(s.Source, "--vulndb", filepath.Join(s.Dir, "missing.zip"))
	signer, keyless, misconfigured := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	signer.Extra = []string{s.PrivateFlag(), s.KeyFlag()}
	keyless.Extra = []string{s.PrivateFlag()}
	s.StartNodes()
	s.WaitVoters(3)

	stored, unknown := s.AddPrivate("open/lib"), s.AddPrivate("open/unknown")
	list, latest := "/"+stored.Path+"/@v/list", "/"+stored.Path+"/pkg/@latest"
	s.WaitStatus(signer.Process, harness.CompanyDB+"/supported", http.StatusOK)
	s.WaitStatus(signer.Process, zipAt(stored), http.StatusOK)

	s.Subtest("different settings are reported", func(*testing.T) {
		waitProblemEverywhere(s, misconfigured, "settings", "differs between n1, n2 and n3")
	})

	s.Subtest("a missing advisory feed is reported", func(*testing.T) {
		waitProblemEverywhere(s, signer, "advisories", "n1, n2, n3: an advisory feed or --vulndb has no copy")
	})

	s.Subtest("a node without the private entry refuses private modules", func(t *testing.T) {
		for _, path := range []string{list, latest, zipAt(unknown), companyLookup(stored), lookupPath(unknown)} {
			if got, body := s.Get(misconfigured.Process, path); got == http.StatusOK || got == http.StatusNotFound {
				t.Errorf("GET %s = %d %q, want neither 200 nor 404", path, got, body)
			}
		}
	})

	s.MustStop(signer.Process)

	s.Subtest("the loss of the only signer is reported", func(*testing.T) {
		waitProblemEverywhere(s, misconfigured, "own-sumdb-key", "no reachable node has its key")
	})

	s.Subtest("remove names a stopped node", func(*testing.T) {
		const want = "node n1 does not have this change yet: it does not respond"
		_, got := s.RunUnconfirmed(s.ArgsFor(s.WaitLeader(), "remove", "example.com/m@v1.0.0", "--reason", "secret")...)
		s.WantContains(got, want)
	})

	s.MustStop(keyless.Process)
	s.MustStop(misconfigured.Process)
	s.Launch(misconfigured) // without peers, the node can rely only on its catalog
	s.WaitFor("response from /status", func() bool {
		code, _ := harness.HTTPStatus(t.Context(), misconfigured.URL+"/status")
		return code == http.StatusOK
	}, misconfigured.Output)

	s.Subtest("no private name reaches the upstream", func(t *testing.T) {
		for _, path := range []string{list, latest, "/" + stored.Path + "/@v/main.info", lookupPath(stored)} {
			s.Get(misconfigured.Process, path)
		}

		if got := s.UpstreamRequests(harness.CompanyHost); got != 0 {
			t.Errorf("upstream requests with private names = %d, want 0", got)
		}
	})
}

// waitProblemEverywhere waits until n knows of a problem, and checks each place that must show it.
func waitProblemEverywhere(s *harness.Company, n *harness.Node, kind, text string) {
	s.T.Helper()
	s.WaitView(n, text, func(v cluster.View) bool { return strings.Contains(strings.Join(v.Problems, "\n"), text) })

	s.WantContains(s.MustRun("status", "--data-dir", n.Dir), "PROBLEM", text)
	if out, err := s.RunClusterCommand(n, "status"); err == nil || !strings.Contains(out, text) {
		s.T.Errorf("cluster status: got %v, want a failure with %q:\n%s", err, text, out)
	}
	out, _, _ := s.TryRun("doctor", "--offline", "--data-dir", n.Dir) // other checks may fail
	s.WantContains(out, n.Name+" reports: ", text)

	s.WaitFor("health page with "+text, func() bool {
		_, page, err := harness.CompanyGet(s.T.Context(), n.Process, "/health", "Accept", "text/html")
		return err == nil && strings.Contains(string(page), text)
	}, n.Output)

	// The view also has the problems of other nodes, which can notice a fault before n does.
	waitPageContains(s.PolicySite, n.Process, "/metrics", fmt.Sprintf("modmirror_problems{kind=%q} 1", kind))
}

func TestRefusedCredentialsAreProblem(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	zip := harness.ArtifactPath(s.AddPrivate("open/lib"), artifact.Zip)
	p := s.Start(s.PrivateFlag())
	s.Vault.Status("/"+harness.CompanyHost+"/", http.StatusForbidden, "expired")
	s.WantStatus(p, zip, http.StatusBadGateway)
	s.WantContains(s.MustRun("status", "--data-dir", s.Data), "PROBLEM", "/open refuses the mirror's credentials")
	s.Vault.Heal()
	s.WantStatus(p, zip, http.StatusOK)
	s.WantResponse(p, "/status", http.StatusOK, `"problems": []`)
}

func TestExpiredTokenIsAProblemUntilItIsRotated(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	zip := harness.ArtifactPath(s.AddPrivate("team/lib"), artifact.Zip)
	p := s.Start(s.PrivateFlag())
	run := func(line string) string {
		return strings.TrimSpace(s.MustRun(append(strings.Fields(line), "--data-dir", s.Data)...))
	}

	s.WaitStatus(harness.CompanyLogin(p, run("token add nightly --read * --expires 2s")), zip, http.StatusUnauthorized)
	waitPageContains(s.PolicySite, p, "/health", "a CI token has expired")
	waitPageContains(s.PolicySite, p, "/metrics", `modmirror_tokens_expiring{kind="ci"} 1`)
	s.WantContains(run("token list --expiring"), "nightly", "(expired)")

	s.WaitStatus(harness.CompanyLogin(p, run("token rotate nightly --expires 90d")), zip, http.StatusOK)
	waitPageContains(s.PolicySite, p, "/status", `"problems": []`)
}

func TestCommandsOnTheNodeNeedNoLogin(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	m := s.AddPublic("lib")
	p := s.Start("--require-login")
	s.WaitStatus(harness.CompanyLogin(p, s.AddReadToken("dev", "*")), harness.ArtifactPath(m, artifact.Zip),
		http.StatusOK)
	s.WantStatus(p, "/status", http.StatusUnauthorized)
	s.WantContains(s.MustRun("status", "--data-dir", s.Data), "1 module versions")
	s.WantContains(s.MustRun("prove", m.String(), "--data-dir", s.Data, "--sumdb", s.DB.Key()), m.Path)
	wantFailure(s.PolicySite.Cluster.Site, "401", "status", "--server", p.URL)
}
