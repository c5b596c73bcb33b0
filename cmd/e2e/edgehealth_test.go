//go:build long

package e2e

import (
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// The go command also requests the parent paths of a module. The centre has stored their 404s.
func TestStoredModuleAtEdgeCausesNoRetry(t *testing.T) {
	t.Parallel()
	s := harness.NewSpoiledSite(t, harness.SpoiledConfig{Nodes: 1, Edge: true, Private: true,
		Flags: []string{"--list-ttl", "1ms", "--not-found-ttl", "1ms"}})
	p := s.NewProject()
	get := func() {
		t.Helper()
		if _, err := p.Go("get", "git.example.test/team/once1@v1.1.0"); err != nil {
			t.Fatal(err)
		}
	}
	get()

	s.ToGit.Spoil(1, harness.Status503)
	get()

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
