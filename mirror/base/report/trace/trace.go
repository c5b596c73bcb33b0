// Package trace records the steps for which a request waits. It only observes: no decision may
// depend on a trace.
//
// A [Trace] travels in the request's context. Code that may wait names its step:
//
//	defer trace.Begin(ctx, trace.Queue).End()
//
// Each instant belongs to the running step that began last, or else to [Other]. The steps therefore
// add up to the duration of the request.
//
// Concurrent work gets a trace of its own from [Branch], and shared work gets one from a [Group]. A
// request has the steps of such work only while it waits for it; see [Follow]. The wait for another
// node is a [Call], whose details stay on that node. If a request needs two things at once, the time
// belongs to the one that ends last; see [Overlap].
package trace

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// mu guards all traces and spans. A new step spreads to the traces that follow it, and one lock needs
// no order. A request that does not wait never takes it.
var mu sync.Mutex

// A trace adds a step to an earlier one of its kind if it has maxSteps, or if the step is shorter
// than minStep.
const (
	maxSteps = 64
	minStep  = time.Millisecond
)

// Trace holds the steps of one request, or of work that requests share.
type Trace struct {
	origin    Origin
	watcher   Watcher // may be nil
	hasWaited atomic.Bool

	open      []*Span  // the running steps, in the order in which they began
	followers []*Span  // the waits of other traces for this one
	overlap   *Overlap // may be nil
	current   label
	since     time.Time // when current began
	ended     []segment
}

// Watcher learns that a request has begun its first step.
type Watcher interface{ BeginsToWait() }

// label says what a trace is waiting for. The zero label stands for [Other].
type label struct {
	kind    Kind
	call    *Call  // set for [Node]
	joined  string // see [Step.Joined]
	source  Kind   // see [BeginPull]
	overlap *Overlap
}

// segment is a period with one label.
type segment struct {
	label
	began time.Time
	took  time.Duration
}

// Init prepares a zero Trace for a request that arrived at start. The watcher may be nil.
func (t *Trace) Init(o Origin, start time.Time, w Watcher) {
	t.origin, t.since, t.watcher = o, start, w
}

func newTrace(o Origin) *Trace { return &Trace{origin: o, since: time.Now()} }

// Origin returns the ids of the request.
func (t *Trace) Origin() Origin { return t.origin }

// HasWaited reports whether a step has begun.
func (t *Trace) HasWaited() bool { return t.hasWaited.Load() }

type contextKey struct{}

// With returns a context whose steps are recorded in t.
func With(ctx context.Context, t *Trace) context.Context {
	return context.WithValue(ctx, contextKey{}, t)
}

func from(ctx context.Context) *Trace {
	t, _ := ctx.Value(contextKey{}).(*Trace)
	return t
}

func originOf(ctx context.Context) Origin {
	if t := from(ctx); t != nil {
		return t.origin
	}
	return Origin{}
}

// ID returns the id of the request that has caused the work in ctx, or "".
func ID(ctx context.Context) string { return originOf(ctx).ID }

// Background returns a context for work that no client has requested. Its id begins with name.
func Background(ctx context.Context, name string) context.Context {
	return With(ctx, newTrace(Origin{ID: name + "-" + newID(), IsBackground: true}))
}

// Branch returns a context for work that runs beside the work in ctx. Its trace has the same ids, but
// steps of its own.
func Branch(ctx context.Context) (context.Context, *Trace) {
	t := newTrace(originOf(ctx))
	return With(ctx, t), t
}

// Span is a running step. It is nil if the context has no trace, and may be used all the same.
type Span struct {
	trace    *Trace
	label    label
	followed *Trace // set by [Follow]
}

// Begin begins a step. The caller must end it.
func Begin(ctx context.Context, k Kind) *Span {
	return from(ctx).begin(label{kind: k}, nil, time.Time{})
}

// BeginAt records that a step has been running since a given time, or since the end of the last step
// if that is later.
func (t *Trace) BeginAt(k Kind, at time.Time) *Span { return t.begin(label{kind: k}, nil, at) }

// Follow gives the trace in ctx the steps of other work, until the caller ends the span. While that
// work has no step, the caller's own step continues.
func Follow(ctx context.Context, work *Trace) *Span {
	return from(ctx).begin(label{}, work, time.Time{})
}

// begin begins a span. A zero time means now.
func (t *Trace) begin(l label, followed *Trace, at time.Time) *Span {
	if t == nil {
		return nil
	}
	if !t.hasWaited.Swap(true) && t.watcher != nil {
		t.watcher.BeginsToWait()
	}

	mu.Lock()
	defer mu.Unlock()

	s := &Span{trace: t, label: l, followed: followed}
	if followed != nil {
		followed.followers = append(followed.followers, s)
		s.copyLabel()
	}
	t.open = append(t.open, s)
	t.update(cmp.Or(at, time.Now()))
	return s
}

// End ends the step. Further calls do nothing.
func (s *Span) End() {
	if s == nil {
		return
	}

	mu.Lock()
	defer mu.Unlock()

	isThis := func(other *Span) bool { return other == s }
	if s.followed != nil {
		s.followed.followers = slices.DeleteFunc(s.followed.followers, isThis)
	}
	s.trace.open = slices.DeleteFunc(s.trace.open, isThis)
	s.trace.update(time.Now())
}

// copyLabel gives s the current step of the work that it follows.
func (s *Span) copyLabel() {
	s.label = s.followed.current
	if starter := s.followed.origin.ID; s.label.joined == "" && starter != s.trace.origin.ID {
		s.label.joined = starter
	}
}

// update ends the current segment if the innermost step has changed, and informs the followers.
func (t *Trace) update(now time.Time) {
	next := label{overlap: t.overlap}
	for _, s := range slices.Backward(t.open) {
		next.kind, next.call = s.label.kind, s.label.call
		next.joined, next.overlap = cmp.Or(next.joined, s.label.joined), cmp.Or(next.overlap, s.label.overlap)
		if next.kind != "" {
			break
		}
	}
	if next == t.current {
		return
	}

	if now.Before(t.since) {
		now = t.since
	}
	t.ended = addSegment(t.ended, segment{label: t.current, began: t.since, took: now.Sub(t.since)})
	t.current, t.since = next, now

	for _, s := range t.followers {
		s.copyLabel()
		s.trace.update(now)
	}
}

// addSegment appends s, or adds its time to an earlier segment. The number of kinds and nodes bounds
// the result.
func addSegment(all []segment, s segment) []segment {
	isFull := len(all) >= maxSteps
	if !isFull && s.took >= minStep {
		return append(all, s)
	}

	for i, earlier := range slices.Backward(all) {
		isAlike := earlier.kind == s.kind && earlier.call.nodeName() == s.call.nodeName()
		if earlier.label == s.label || isFull && isAlike {
			all[i].took += s.took
			return all
		}
	}
	return append(all, s)
}

// Steps returns the steps up to a given time, in order. The last one may still be running.
func (t *Trace) Steps(now time.Time) []Step {
	mu.Lock()
	defer mu.Unlock()
	return t.steps(now)
}

// steps is [Trace.Steps] for a caller that holds mu.
func (t *Trace) steps(now time.Time) (steps []Step) {
	for _, s := range t.segments(now) {
		if s.overlap != nil && s.overlap.isLonger {
			steps = append(steps, s.overlap.stepsDuring(s, now)...)
		} else {
			steps = append(steps, s.steps()...)
		}
	}
	return steps
}

// Stages is like [Trace.Steps], but keeps the steps that a longer [Overlap] would replace.
func (t *Trace) Stages(now time.Time) (steps []Step) {
	mu.Lock()
	defer mu.Unlock()

	for _, s := range t.segments(now) {
		steps = append(steps, s.steps()...)
	}
	return steps
}

// segments returns the ended segments and the current one. The caller holds mu.
func (t *Trace) segments(now time.Time) []segment {
	return append(slices.Clip(t.ended), segment{label: t.current, began: t.since, took: max(now.Sub(t.since), 0)})
}

func (s segment) steps() []Step {
	step := Step{Kind: cmp.Or(s.kind, Other), Took: s.took, Joined: s.joined}
	if s.call == nil {
		return []Step{step}
	}

	step.Node, step.Call, step.Offset = s.call.node, s.call.id, max(s.began.Sub(s.call.began), 0)
	if s.joined != "" {
		step.CallTrace = s.call.origin.TraceID()
	}
	return step.Explain(s.call.reported)
}
