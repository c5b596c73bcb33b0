//go:build long

package e2e

import (
	"sync"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// First builds pass although the upstream, the git host and the centre each spoil a tenth of their
// answers. `make bench BENCH=outages` has more builds, set-ups and faults.
func TestFirstBuildsPassSpoiledAnswers(t *testing.T) {
	t.Parallel()
	s := harness.NewSpoiledSite(t, harness.SpoiledConfig{Nodes: 3, Edge: true, Private: true, Seed: 1})
	projects := []*harness.Project{s.NewProject(), s.NewProject(), s.NewProject()}

	s.Spoil(0.1)
	var builds sync.WaitGroup
	for _, p := range projects {
		builds.Go(func() {
			if _, err := p.Build(); err != nil {
				t.Error(err)
			}
		})
	}
	builds.Wait()

	for name, spoiler := range map[string]*harness.Spoiler{"upstream": s.ToUpstream, "git host": s.ToGit, "centre": s.ToCentre} {
		if requests, spoiled := spoiler.Counts(); spoiled == 0 {
			t.Errorf("the %s spoiled none of %d answers, so the test proves nothing", name, requests)
		}
	}
}
