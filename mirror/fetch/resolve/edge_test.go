package resolve_test

import (
	"context"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
	"modmirror/mirror/mirrortest/rig"
)

// breakingClones is a source whose queries fail after 140 seconds, which is within their budget.
type breakingClones struct {
	rig.Source
	arrive bool
}

func (c breakingClones) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	if q.Op != artifact.OpQuery {
		return c.Source.Ask(ctx, q)
	}

	for i := 0; i < 140 && task.Sleep(ctx, time.Second); i++ {
		if c.arrive {
			stall.Advance(ctx, stall.Cloning, 1<<20, 0)
		}
	}
	return artifact.Reply{}, retry.Mark(artifact.ErrUnavailable)
}

func TestCentreEndsQueryOfEdgeUnlessCloneArrives(t *testing.T) {
	for arrive, want := range map[bool]time.Duration{false: 150 * time.Second, true: 5 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			g := rig.New(t, func(c *rig.Setup) {
				c.Upstream, c.Retry.Window = breakingClones{arrive: arrive}, retry.DefaultWindow
			})
			w, r := httptest.NewRecorder(), httptest.NewRequest("GET", rig.HelloPath+"main.info", nil)
			r.Header.Set(artifact.QueryHeader, "true")

			start := time.Now()
			g.ServeHTTP(w, r)
			if took := time.Since(start).Round(time.Second); w.Code != 504 || took != want {
				t.Errorf("clone arrives: %v: got %d %q after %v, want 504 after %v", arrive, w.Code, w.Body, took, want)
			}
			time.Sleep(3 * time.Minute) // lets the last attempt end
		})
	}
}
