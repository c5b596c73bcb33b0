package trace

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Primary is the name under which an edge waits for its primary mirror.
const Primary = "primary"

// Call is the wait for a request to another node, or to the primary mirror. It is nil if the context
// has no trace, and may be used all the same.
type Call struct {
	span     *Span
	origin   Origin
	node, id string
	source   Kind      // what the other node's Server-Timing means by "source"
	began    time.Time // guarded by mu
	reported []Step    // from the response; guarded by mu
}

// BeginCall begins the wait for a node, and adds the request's ids to h. The header must go to no
// other host. The caller must end the call.
func BeginCall(ctx context.Context, node string, h http.Header) *Call {
	t := from(ctx)
	if t == nil {
		return nil
	}

	now := time.Now()
	c := &Call{origin: t.origin, node: node, source: t.source(), began: now}
	c.id = fmt.Sprintf("%016x", rand.Uint64()|1) // an id is never 0
	c.span = t.begin(label{kind: Node, call: c}, nil, now)

	if o := t.origin; o.ID != "" {
		flags := "00"
		if o.Sampled {
			flags = "01"
		}
		h.Set(IDHeader, o.ID)
		h.Set(parentHeader, "00-"+o.TraceID()+"-"+c.id+"-"+flags)
		if o.IsBackground && o.Parent == "" {
			h.Set(backgroundHeader, "true")
		}
	}
	return c
}

// BeginPull begins an edge's download from its primary mirror. If a [Call] within that step reports
// a wait for the module's source, the wait gets the kind source. The caller must end the step.
func BeginPull(ctx context.Context, source Kind) *Span {
	return from(ctx).begin(label{kind: Pull, source: source}, nil, time.Time{})
}

// source returns the source of the innermost running [BeginPull], or else [Upstream].
func (t *Trace) source() Kind {
	mu.Lock()
	defer mu.Unlock()

	for _, s := range slices.Backward(t.open) {
		if s.label.source != "" {
			return s.label.source
		}
	}
	return Upstream
}

// End ends the wait. If the response has a Server-Timing header, that explains the wait. The response
// may be nil.
func (c *Call) End(resp *http.Response) {
	if c == nil {
		return
	}

	if resp != nil {
		c.report(parseTiming(strings.Join(resp.Header[TimingHeader], ","), c.source))
	}
	c.span.End()
}

// report explains the call, and the duplicates that were sent while it was running.
func (c *Call) report(steps []Step) {
	mu.Lock()
	defer mu.Unlock()

	for _, s := range c.span.trace.open {
		if other := s.label.call; s.followed == nil && other != nil && other.node == c.node && !other.began.Before(c.began) {
			other.reported, other.began = steps, c.began
		}
	}
}

func (c *Call) nodeName() string {
	if c == nil {
		return ""
	}
	return c.node
}

// TimingHeader is the header for the result of [Timing].
const TimingHeader = "Server-Timing"

// Timing returns the value of a Server-Timing header (w3.org/TR/server-timing), in milliseconds:
//
//	sumdb;dur=8012, source;dur=95, node;dur=0, mirror;dur=210
//
// Any client gets it, so it has only these totals, and no names. The source is the upstream or a git
// host. Only the node that has fetched a file knows what the time of "node" was spent on.
func Timing(steps []Step) string {
	var sumdb, source, node, mirror time.Duration
	for _, s := range steps {
		switch s.Kind {
		case SumDB:
			sumdb += s.Took
		case Upstream, Git:
			source += s.Took
		case Node:
			node += s.Took
		default:
			mirror += s.Took
		}
	}
	return fmt.Sprintf("sumdb;dur=%d, source;dur=%d, node;dur=%d, mirror;dur=%d",
		sumdb.Milliseconds(), source.Milliseconds(), node.Milliseconds(), mirror.Milliseconds())
}

// parseTiming returns the waits for other hosts in a result of [Timing]. It ignores all else, because
// a load balancer may add metrics of its own.
func parseTiming(header string, source Kind) (steps []Step) {
	millis := map[string]time.Duration{}
	for metric := range strings.SplitSeq(header, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(metric), ";dur=")
		if n, err := strconv.ParseUint(value, 10, 32); err == nil {
			millis[name] = time.Duration(n)
		}
	}

	return []Step{
		{Kind: SumDB, Took: millis["sumdb"] * time.Millisecond},
		{Kind: source, Took: millis["source"] * time.Millisecond},
	}
}
