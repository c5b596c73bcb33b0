package trace

import (
	"context"
	"sync"

	"golang.org/x/sync/singleflight"
)

// Group is a [singleflight.Group] whose callers get the steps of the work that they wait for.
type Group struct {
	mu      sync.Mutex // keeps the keys of flights and traces equal
	flights singleflight.Group
	traces  map[string]*Trace
}

// DoChan is like [singleflight.Group.DoChan]. The work gets a trace with the ids of the caller that
// starts it. The caller must end the span when it stops waiting.
func (g *Group) DoChan(ctx context.Context, key string, work func(*Trace) (any, error)) (<-chan singleflight.Result, *Span) {
	g.mu.Lock()
	defer g.mu.Unlock()

	t := g.traces[key]
	if t == nil {
		if g.traces == nil {
			g.traces = map[string]*Trace{}
		}
		t = newTrace(originOf(ctx))
		g.traces[key] = t
	}

	waiting := Follow(ctx, t)
	return g.flights.DoChan(key, func() (any, error) {
		defer g.forget(key)
		return work(t)
	}), waiting
}

func (g *Group) forget(key string) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.flights.Forget(key)
	delete(g.traces, key)
}
