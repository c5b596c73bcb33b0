package requests

import (
	"context"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/task"
)

// freezes holds the periods in which this process did not run, as when it was stopped or swapped out.
// A request would otherwise blame the step in which it happened to be.
type freezes struct {
	mu  sync.Mutex
	all []period // oldest first; guarded by mu
}

type period struct{ start, end time.Time }

const (
	freezeTick = time.Second
	minFreeze  = 3 * time.Second // a tick that takes this long is a freeze
	maxFreezes = 100
)

// Run notes the freezes of this process until ctx is done.
func (s *Server) Run(ctx context.Context) {
	for last := time.Now(); task.Sleep(ctx, freezeTick); {
		now := time.Now()
		if now.Sub(last) >= minFreeze {
			s.freezes.add(period{last, now})
		}
		last = now
	}
}

func (f *freezes) add(p period) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all = append(f.all[max(len(f.all)+1-maxFreezes, 0):], p)
}

// stepsOf returns the steps of e, with a wait for this node in place of their frozen parts.
func (f *freezes) stepsOf(e requests.Entry) []trace.Step {
	f.mu.Lock()
	defer f.mu.Unlock()

	steps := e.Steps
	for _, p := range f.all {
		if p.start.Before(e.End()) && p.end.After(e.Start) {
			steps = withFreeze(steps, p.start.Sub(e.Start), p.end.Sub(e.Start))
		}
	}
	return steps
}

// withFreeze splits the steps that ran between two ages of their request.
func withFreeze(steps []trace.Step, from, until time.Duration) (result []trace.Step) {
	var age time.Duration
	for _, s := range steps {
		start, end := min(max(from-age, 0), s.Took), min(max(until-age, 0), s.Took)
		age += s.Took
		if start == end || s.Kind == trace.Balancer {
			result = append(result, s)
			continue
		}

		before, after := s, s
		before.Took = start
		after.Took, after.Offset = s.Took-end, s.Offset+end

		parts := []trace.Step{before, {Kind: trace.Node, Took: end - start}, after}
		result = append(result, slices.DeleteFunc(parts, func(s trace.Step) bool { return s.Took == 0 })...)
	}
	return result
}
