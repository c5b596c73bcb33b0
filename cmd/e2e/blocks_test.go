//go:build long

package e2e

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

const malwareWords = "considers this module to be malicious"

// wantAbsent fails the test if out contains part.
func wantAbsent(s harness.PolicySite, out, part string) {
	s.T.Helper()
	if strings.Contains(out, part) {
		s.T.Errorf("want no %q in:\n%s", part, out)
	}
}

func TestMalwareBlockInCluster(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	publishVersion(s, "v1.0.0", "")
	publishVersion(s, "v1.1.0", "")
	s.Source = append(s.Source, "--malware-recheck=1s", "--malware-recheck-rate=600")
	s.StartNodes()
	s.WaitVoters(3)
	a, b, c := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	s.WaitView(b, "the newest feature level", func(v cluster.View) bool { return v.Level.Now == catalog.NewestLevel })
	for _, n := range s.Nodes { // fills the caches
		s.WantStatus(n.Process, policyLib+"v1.0.0.zip", http.StatusOK)
		s.WantStatus(n.Process, policyLib+"v1.1.0.zip", http.StatusOK)
	}
	s.WantStatus(a.Process, policyLib+"v1.1.0.mod", http.StatusOK)

	s.Upstream.Status(policyLib+"v1.0.0", http.StatusForbidden, "Forbidden in your country")
	s.Upstream.Status(policyLib+"v1.1.0", http.StatusForbidden, mirrortest.MalwareText)
	for _, n := range s.Nodes {
		s.WaitStatus(n.Process, policyLib+"v1.1.0.zip", http.StatusForbidden)
		s.WantResponse(n.Process, policyLib+"v1.1.0.info", http.StatusForbidden, malwareWords)
		s.WantStatus(n.Process, policyLib+"v1.1.0.mod", http.StatusOK)
		wantAbsent(s, s.WantResponse(n.Process, policyLib+"list", http.StatusOK, "v1.0.0"), "v1.1.0")
		s.WantResponse(n.Process, "/metrics", http.StatusOK, "\nmodmirror_malware_new_blocks 1\n")
	}
	s.WantResponse(b.Process, "/example.com/lib/@latest", http.StatusOK, "v1.0.0")
	s.WantContains(runGoGet(s, b, "v1.1.0", "."), "succeeded: false", "rule: upstream-block", malwareWords, "newest allowed version: v1.0.0")
	waitPageContains(s, c.Process, "/status", "blocked as malware")
	s.WantContains(s.MustRun(s.ArgsFor(c, "blocks")...), "example.com/lib@v1.1.0  blocked", malwareWords)
	s.WantStatus(c.Process, policyLib+"v1.0.0.zip", http.StatusOK)
	for _, query := range [][]string{{"affected"}, {"affected", "--malicious"}, {"affected", "upstream-block"}} {
		out := s.MustRun(s.ArgsFor(c, query...)...)
		s.WantContains(out, "example.com/lib", "v1.1.0", "127.0.0.1", "malicious", "upstream-block")
		wantAbsent(s, out, "v1.0.0")
	}

	waiver := "rules: []\nwaivers: [{module: example.com/lib, rule: upstream-block, owner: security, reason: analysis, until: 2199-01-01}]"
	s.MustRun(s.ArgsFor(a, "policy", "apply", s.Write("policy.yaml", waiver))...)
	s.WaitStatus(b.Process, policyLib+"v1.1.0.zip", http.StatusOK)
	s.MustRun(s.ArgsFor(a, "policy", "apply", s.Write("policy.yaml", "rules: []"))...)
	s.WaitStatus(b.Process, policyLib+"v1.1.0.zip", http.StatusForbidden)

	s.Upstream.Status(policyLib+"v1.1.0", 0, "")
	for _, n := range s.Nodes {
		s.WaitStatus(n.Process, policyLib+"v1.1.0.zip", http.StatusOK)
	}
	s.WantContains(s.MustRun(s.ArgsFor(c, "cluster", "audit")...), "block: example.com/lib@v1.1.0",
		"lift block: example.com/lib@v1.1.0")
}

// With the default schedule, a refusal of a client's request is enough to find stored malware.
func TestMalwareBlockWithFallback(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 0)}
	fallback := mirrortest.New()
	defer fallback.Close()
	for _, version := range []string{"v1.0.0", "v1.1.0"} {
		publishVersion(s, version, "")
		fallback.Add("example.com/lib@" + version + "\n-- go.mod --\nmodule example.com/lib\n\n-- pkg/p.go --\npackage pkg\n")
	}
	upstreams, backup := "--upstream="+s.Upstream.URL()+"|"+fallback.URL(), filepath.Join(s.Dir, "backup")
	p := s.Start(upstreams, "--no-look-ahead")
	s.WantStatus(p, policyLib+"v1.0.0.zip", http.StatusOK)
	wantFailure(s.Cluster.Site, "neither blocked nor stored", "blocks", "--recheck", "example.com/Lib", "--data-dir", s.Data)
	s.WantContains(s.MustRun("blocks", "--recheck", "example.com/lib", "--data-dir", s.Data), "versions rechecked: 1", "no version is blocked")
	s.WantContains(s.MustRun("affected", "upstream-block", "--data-dir", s.Data), "no row")
	wantFailure(s.Cluster.Site, "no advisory feed", "affected", "--data-dir", s.Data)
	s.MustRun("backup", backup+"-before", "--data-dir", s.Data)
	s.MustStop(p)

	s.Upstream.Status("/example.com/lib/", http.StatusForbidden, mirrortest.MalwareText)
	p = s.Start(upstreams, "--no-look-ahead")
	s.WantResponse(p, policyLib+"v1.1.0.zip", http.StatusForbidden, malwareWords)
	s.WaitStatus(p, policyLib+"v1.0.0.zip", http.StatusForbidden)
	waitLogContains(t, p, "level=ERROR")
	waitLogContains(t, p, malwareWords)
	s.WantContains(s.MustRun("blocks", "--recheck", "example.com/lib", "--data-dir", s.Data), "v1.0.0  blocked",
		"v1.1.0  blocked")

	// The fallback serves both versions. That lifts no block, and a fetch does not reach it.
	s.Upstream.Status("/example.com/lib/", http.StatusInternalServerError, "")
	wantFailure(s.Cluster.Site, "500", "blocks", "--recheck", "example.com/lib", "--data-dir", s.Data)
	s.WantResponse(p, policyLib+"v1.1.0.zip", http.StatusForbidden, malwareWords)

	// A mirror behind this one recognizes the refusal.
	behind := harness.NewSite(t)
	behind.DB = s.DB
	second := behind.Start("--upstream", p.URL+"|"+fallback.URL())
	behind.WantResponse(second, policyLib+"v1.0.0.zip", http.StatusForbidden, malwareWords)

	s.MustRun("backup", backup, "--data-dir", s.Data)
	s.MustStop(p)
	s.MustRun("restore", backup, "--check", "--sumdb", s.DB.Key())
	s.WantContains(s.MustRun(restoreArgs(s.Cluster.Site, backup+"-before", s.Data, "--replace")...), "version blocked: example.com/lib@v1.0.0")
	s.MustRun(restoreArgs(s.Cluster.Site, backup, s.Data, "--replace")...)
	p = s.Start("--offline")
	s.WantResponse(p, policyLib+"v1.0.0.zip", http.StatusForbidden, malwareWords)
	s.MustStop(p)

	s.Upstream.Status("/example.com/lib/", http.StatusForbidden, mirrortest.MalwareText)
	p = s.Start(upstreams, "--no-malware-blocks")
	s.WantStatus(p, policyLib+"v1.0.0.zip", http.StatusOK)
	s.WantStatus(p, policyLib+"v1.1.0.zip", http.StatusOK)
	wantFailure(s.Cluster.Site, "--no-malware-blocks", "blocks", "--data-dir", s.Data)
	wantFailure(s.Cluster.Site, "--no-malware-blocks", "affected", "upstream-block", "--data-dir", s.Data)
}
