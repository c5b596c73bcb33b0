//go:build long

package e2e

import (
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// The go command also requests the parent paths of a module. The centre has stored their 404s.
// Only lists wait for the git host, because they may have a new tag.
func TestStoredModuleAtEdgeCausesNoRetry(t *testing.T) {
	t.Parallel()
	s := harness.NewSpoiledSite(t, harness.SpoiledConfig{Nodes: 1, Edge: true, Private: true,
		Flags: []string{"--list-ttl", "1ms", "--not-found-ttl", "1ms"}})
	const stored = "git.example.test/team/once1"
	p := s.NewProject()
	if _, err := p.Go("get", stored+"@v1.1.0"); err != nil {
		t.Fatal(err)
	}

	s.ToGit.Spoil(1, harness.Status503)
	if _, err := p.Go("mod", "download", stored+"@v1.1.0"); err != nil {
		t.Fatal(err)
	}
	client := harness.CompanyLogin(s.Edge.Process, s.LastToken())
	for _, parent := range []string{"/git.example.test", "/git.example.test/team"} {
		s.WantStatus(client, parent+"/@v/v1.1.0.info", 404)
	}

	metrics := s.WantStatus(s.Nodes[0].Process, "/metrics", 200)
	if got := harness.MetricIn(metrics, "modmirror_retried_requests_total"); got != 0 {
		t.Errorf("%v requests waited for the git host at the centre, want 0", got)
	}
}

// All lists are fresh, and only one node's client meets the outage, with another module.
func TestPeersAndEdgeLearnOfAnOutage(t *testing.T) {
	t.Parallel()
	s := harness.NewSpoiledSite(t, harness.SpoiledConfig{Nodes: 3, Edge: true,
		Flags: []string{"--list-ttl", "1h", "--retry-for", "2s"}})
	if _, err := s.NewProject().Build(); err != nil {
		t.Fatal(err)
	}
	s.NewProject()

	// An outage shows in a list only if it hides a version, so v1.2.0 must get no stored go.mod.
	s.Upstream.Status("/example.com/lib1/@v/v1.2.0.mod", 404, "")

	waitForList := func(want string) {
		t.Helper()
		for _, n := range append([]*harness.Node{s.Edge}, s.Nodes...) {
			list := func() string {
				return strings.Join(strings.Fields(s.WantStatus(n.Process, "/example.com/lib1/@v/list", 200)), " ")
			}
			s.WaitFor(n.Name+" lists "+want, func() bool { return list() == want }, list)
		}
	}
	waitForList("v1.1.0 v1.2.0")

	s.ToUpstream.Spoil(1, harness.Status503)
	s.WantStatus(s.Nodes[0].Process, "/example.com/other/@v/list", 503)
	waitForList("v1.1.0")

	s.ToUpstream.Heal()
	waitForList("v1.1.0 v1.2.0")
}
