package trace

import (
	"context"
	"time"
)

// Overlap is a period in which a request needs both its own steps and the work of a [Branch]. For
// example, a lookup of 6 s runs beside a download of 8 s. A faster lookup would gain nothing, so all
// 8 s belong to the download.
//
// It is nil if the context has no trace, and may be used all the same.
type Overlap struct {
	trace, work *Trace
	isLonger    bool // the work has outlasted the request's own steps; guarded by mu
}

// BeginOverlap begins an overlap, in place of an earlier one of the trace. The work must not follow
// the trace in ctx. An overlap that never ends changes no step.
func BeginOverlap(ctx context.Context, work *Trace) *Overlap {
	t := from(ctx)
	if t == nil {
		return nil
	}

	mu.Lock()
	defer mu.Unlock()

	t.overlap = &Overlap{trace: t, work: work}
	t.update(time.Now())
	return t.overlap
}

// End ends the overlap. If the work isLonger, its steps replace those of the request since the
// overlap began. Further calls do nothing.
func (o *Overlap) End(isLonger bool) {
	if o == nil {
		return
	}

	mu.Lock()
	defer mu.Unlock()

	if o.trace.overlap == o {
		o.isLonger, o.trace.overlap = isLonger, nil
		o.trace.update(time.Now())
	}
}

// stepsDuring returns the steps of the work during a segment. The caller holds mu.
func (o *Overlap) stepsDuring(s segment, now time.Time) []Step {
	began := o.work.segments(now)[0].began
	period := Step{Kind: Other, Took: s.took, Joined: s.joined, Offset: max(s.began.Sub(began), 0)}
	return period.Explain(o.work.steps(now))
}
