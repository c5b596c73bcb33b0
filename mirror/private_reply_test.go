package mirror_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/mirrortest/rig"
)

// listSpy records whether the last list was requested for a go command.
type listSpy struct {
	fetch.Upstream
	forGo atomic.Bool
}

func (s *listSpy) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	if q.Op == artifact.OpList {
		s.forGo.Store(q.ForGo)
	}
	return s.Upstream.Ask(ctx, q)
}

func TestSourceLearnsWhetherAListIsForGo(t *testing.T) {
	for agent, want := range map[string]bool{"Go-http-client/1.1": true, "Renovate/44.0.0": false} {
		synctest.Test(t, func(t *testing.T) {
			spy := &listSpy{}
			g := rig.NewPrivateRig(t, func(c *rig.Setup) { spy.Upstream, c.Upstream = c.Upstream, spy })
			spy.forGo.Store(!want)

			g.Want(rig.SecretPath+"list", 200, "v1.0.0", asAgent(agent))
			if got := spy.forGo.Load(); got != want {
				t.Errorf("%s: ForGo = %v, want %v", agent, got, want)
			}
		})
	}
}

func TestInvalidListIsNoFailureOfAPrivateSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewPrivateRig(t, func(c *rig.Setup) { c.Upstream = &rig.Lister{List: "<html>"} })

		g.Want(rig.SecretPath+"list", 502, "not a list")
		if got := g.Metric("private_source_failures_total"); got != 0 {
			t.Errorf("%v failures were counted", got)
		}
	})
}
