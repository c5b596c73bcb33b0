//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// A follower whose disk is full hears the leader and applies nothing. It is not ready. Clients that
// come anyway get its stored versions and the own checksum database, until an operator changes a rule.
func TestFullNodeDoesNotActOnOldRules(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	s.Source = append(s.Source, s.KeyFlag(), s.PrivateFlag(), "--raft-profile", "wan") // the two others must keep each other
	lead, full := s.Nodes[0], s.Nodes[2]
	lead.Extra = []string{"--leader-priority", "1"}
	disk := newMemoryDisk(t, full.Dir, 64)
	s.StartNodes()
	s.WaitVoters(3)
	secret, removed := s.AddPrivate("lib"), s.AddPublic("removed")
	s.WaitStatus(lead.Process, harness.CompanyDB+"/supported", http.StatusOK)
	token := strings.TrimSpace(s.MustRun(s.ArgsFor(lead, "token", "add", "dev", "--read", harness.CompanyHost)...))
	dev := harness.CompanyLogin(full.Process, token)
	s.WantStatus(dev, harness.ArtifactPath(secret, artifact.Zip), http.StatusOK)
	s.WantStatus(dev, harness.ArtifactPath(removed, artifact.Zip), http.StatusOK)
	s.WantStatus(dev, harness.ArtifactPath(removed, artifact.Mod), http.StatusOK)
	s.WantStatus(dev, harness.ArtifactPath(removed, artifact.Info), http.StatusOK)
	s.WantStatus(dev, companyLookup(removed), http.StatusOK)
	s.WaitInSync()
	if s.WaitLeader() != lead { // the priority would move the leadership only after a minute, during a change
		if out, err := s.RunClusterCommand(lead, "transfer", lead.Name); err != nil {
			t.Fatalf("transfer: %v\n%s", err, out)
		}
		for _, n := range s.Nodes {
			s.WaitView(n, "new leader", func(v cluster.View) bool { return v.Leader != "" && v.NameOf(v.Leader) == lead.Name })
		}
	}

	disk.fill(0)
	applied := func(n *harness.Node) uint64 {
		for _, m := range s.View(n).Nodes {
			if m.Name == n.Name {
				return m.Applied
			}
		}
		return 0
	}
	var newest module.Version
	for i := 0; applied(lead) < applied(full)+10; i++ {
		if i == 200 {
			t.Fatal("the catalog finds room again and again")
		}
		newest = s.Add(fmt.Sprintf("example.com/p@v1.%d.0\n-- go.mod --\nmodule example.com/p\n// %s\n", i, strings.Repeat(fmt.Sprint(i), 20000)))
		s.WaitStatus(lead.Process, harness.ArtifactPath(newest, artifact.Mod), http.StatusOK)
	}
	laptop := s.Laptop(lead.URL, nil)
	if err := laptop.Run("mod download "+newest.String(), ""); err != nil { // this client knows a head that the full node lacks
		t.Fatal(err)
	}
	if err := laptop.Run("mod download "+removed.String(), "", "GOPROXY="+full.URL, "GOMODCACHE="+laptop.Home+"/other"); err != nil {
		t.Errorf("at the full node: %v", err)
	}
	s.WantResponse(full.Process, companyLookup(newest), http.StatusOK, s.Record(newest))
	s.WaitStatus(full.Process, "/readyz", http.StatusServiceUnavailable)
	s.WantResponse(full.Process, "/readyz", http.StatusServiceUnavailable, "cannot apply the changes")

	wantWarning := func(warnings string) {
		t.Helper()
		if !strings.Contains(warnings, "node n3 does not have this change yet") || strings.Contains(warnings, "node n2") {
			t.Fatalf("want a warning about n3 only, got:\n%s", warnings)
		}
	}
	change := func(args ...string) {
		t.Helper()
		_, warnings := s.RunUnconfirmed(s.ArgsFor(lead, args...)...)
		wantWarning(warnings)
	}

	token, warnings, err := s.TryRun(s.ArgsFor(lead, "token", "add", "next", "--read", harness.CompanyHost)...)
	if err != nil {
		t.Fatalf("token add: %v\n%s", err, warnings)
	}
	wantWarning(warnings)
	next := harness.CompanyLogin(full.Process, strings.TrimSpace(token))
	s.WantResponse(next, harness.ArtifactPath(secret, artifact.Zip), http.StatusServiceUnavailable, "has not applied a new token")
	s.WantStatus(dev, harness.ArtifactPath(secret, artifact.Zip), http.StatusOK)
	change("token", "revoke", "dev")
	s.WantResponse(dev, harness.ArtifactPath(secret, artifact.Zip), http.StatusServiceUnavailable, "has not applied the revocation")
	s.WantStatus(full.Process, harness.ArtifactPath(removed, artifact.Zip), http.StatusOK)
	change("remove", removed.String(), "--reason", "secret")
	s.WantResponse(full.Process, harness.ArtifactPath(removed, artifact.Zip), http.StatusServiceUnavailable, "the policy or the removals")
	s.WantStatus(full.Process, harness.ArtifactPath(removed, artifact.Mod), http.StatusOK)
	change("policy", "apply", s.Write("policy.yaml", "rules: [{deny: example.com/other}]"))
	s.WantResponse(full.Process, "/metrics", http.StatusOK, `modmirror_problems{kind="outdated"} 1`)
	wantFailure(s.PolicySite.Cluster.Site, "has not applied", s.ArgsFor(full, "token", "list")...)
	s.WaitView(lead, "the outdated node", func(v cluster.View) bool {
		return strings.Contains(fmt.Sprint(v.Problems), "n3: this node has not applied")
	})

	disk.drain()
	s.WaitStatus(full.Process, "/readyz", http.StatusOK)
	s.WantStatus(dev, harness.ArtifactPath(secret, artifact.Zip), http.StatusUnauthorized)
	s.WantStatus(next, harness.ArtifactPath(secret, artifact.Zip), http.StatusOK)
	s.WantStatus(full.Process, harness.ArtifactPath(removed, artifact.Zip), http.StatusForbidden)
}
