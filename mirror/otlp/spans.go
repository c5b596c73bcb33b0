package otlp

import (
	"encoding/binary"
	"encoding/hex"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	resourcepb "go.opentelemetry.io/proto/otlp/resource/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"

	"modmirror/mirror/base/report/requests"
)

// encoder turns requests into spans. A request for a zip that another node fetches becomes:
//
//	GET                      n1
//	  node n2                n1; the span id is the step's Call
//	    request of a node    n2; its Parent is that Call
//	      sumdb              n2
//	      upstream           n2
//	  client                 n1
//
// If the request has joined the call of another request or of a prefetch, the call's details are in
// that other trace, and "node n2" links to them.
type encoder struct {
	resource *resourcepb.Resource
	redact   func(path string) string

	// usedCalls has the calls that recently became span ids. Requests with the same id may share a
	// call, and neither counts as joined.
	usedCalls map[string]bool
}

func newEncoder(c Config) *encoder {
	resource := new(resourcepb.Resource)
	for _, key := range slices.Sorted(maps.Keys(c.Resource)) {
		resource.Attributes = addText(resource.Attributes, key, c.Resource[key])
	}
	return &encoder{resource: resource, redact: c.Redact, usedCalls: map[string]bool{}}
}

// encode returns a message with the wire format of an ExportTraceServiceRequest.
func (c *encoder) encode(batch []requests.Entry) *tracepb.TracesData {
	const maxUsedCalls = 4096
	if len(c.usedCalls) > maxUsedCalls {
		clear(c.usedCalls)
	}

	scope := &tracepb.ScopeSpans{Scope: &commonpb.InstrumentationScope{Name: "modmirror"}}
	for _, e := range batch {
		request := c.requestSpan(e)
		scope.Spans = append(append(scope.Spans, request), c.stepSpans(e, request)...)
	}
	return &tracepb.TracesData{
		ResourceSpans: []*tracepb.ResourceSpans{{Resource: c.resource, ScopeSpans: []*tracepb.ScopeSpans{scope}}},
	}
}

// Any other method is a client's free text.
var methods = []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}

// requestSpan follows opentelemetry.io/docs/specs/semconv/http/http-spans.
func (c *encoder) requestSpan(e requests.Entry) *tracepb.Span {
	scheme := "http"
	if e.IsHTTPS || e.For != "" {
		scheme = "https"
	}

	name, method := "HTTP", "_OTHER"
	switch {
	case e.For != "":
		name, method = "request of a node", ""
	case slices.Contains(methods, e.Method):
		name, method = e.Method, e.Method
	}

	s := newSpan(&tracepb.Span{TraceId: decodeID(e.TraceID()), SpanId: decodeID(e.Parent)}, name, e.Start, e.Took)
	s.Kind = tracepb.Span_SPAN_KIND_SERVER
	if e.IsBackground {
		s.SpanId, s.ParentSpanId = s.ParentSpanId, nil // the requests that have joined the call link to this id
	}
	if kind := errorType(e); kind != "" {
		s.Status = &tracepb.Status{Code: tracepb.Status_STATUS_CODE_ERROR}
		s.Attributes = addText(s.Attributes, "error.type", kind)
	}

	s.Attributes = addText(s.Attributes, "modmirror.request.id", e.ID)
	s.Attributes = addText(s.Attributes, "http.request.method", method)
	s.Attributes = addText(s.Attributes, "url.scheme", scheme)
	s.Attributes = addText(s.Attributes, "url.path", c.redact(e.Path))
	if e.Status != 0 {
		status := &commonpb.AnyValue{Value: &commonpb.AnyValue_IntValue{IntValue: int64(e.Status)}}
		s.Attributes = append(s.Attributes, &commonpb.KeyValue{Key: "http.response.status_code", Value: status})
	}
	return s
}

// errorType returns the attribute error.type, or "" if the server has made no error. A 4xx is the
// client's error.
func errorType(e requests.Entry) string {
	switch {
	case !e.Failed || e.Status/100 == 4:
		return ""
	case e.Status >= http.StatusInternalServerError:
		return strconv.Itoa(e.Status)
	case e.For != "":
		return "_OTHER"
	}
	return "cut_off"
}

// stepSpans returns a span for each step of a millisecond or more. All waits for one call share a span,
// which also covers the steps that the call's Server-Timing has reported.
func (c *encoder) stepSpans(e requests.Entry, request *tracepb.Span) (spans []*tracepb.Span) {
	calls := map[string]*tracepb.Span{}
	var elapsed time.Duration
	for _, step := range e.Steps {
		start := elapsed
		elapsed += step.Took

		if call := calls[step.Call]; call != nil {
			call.EndTimeUnixNano = uint64(e.Start.Add(elapsed).UnixNano())
			continue
		}
		if step.Call != "" {
			start = max(start-step.Offset, 0)
		} else if step.Took < time.Millisecond {
			continue
		}

		s := newSpan(request, step.Name(), e.Start.Add(start), elapsed-start)
		s.Attributes = addText(nil, "modmirror.joined", step.Joined)
		spans = append(spans, s)
		if step.Call == "" {
			continue
		}

		s.Kind, calls[step.Call] = tracepb.Span_SPAN_KIND_CLIENT, s
		if step.CallTrace != "" {
			s.Links = []*tracepb.Span_Link{{TraceId: decodeID(step.CallTrace), SpanId: decodeID(step.Call)}}
		}
		if step.Joined == "" && !c.usedCalls[step.Call] {
			s.SpanId, c.usedCalls[step.Call] = decodeID(step.Call), true
		}
	}
	return spans
}

// testSpan returns a span that belongs to no request.
func testSpan() *tracepb.Span {
	id := binary.BigEndian.AppendUint64(make([]byte, 8), rand.Uint64()|1)
	return newSpan(&tracepb.Span{TraceId: id}, "test of the collector", time.Now(), 0)
}

func newSpan(parent *tracepb.Span, name string, start time.Time, took time.Duration) *tracepb.Span {
	return &tracepb.Span{
		TraceId:           parent.TraceId,
		ParentSpanId:      parent.SpanId,
		SpanId:            binary.BigEndian.AppendUint64(nil, rand.Uint64()|1), // an id is never 0
		Name:              validText(name),
		Kind:              tracepb.Span_SPAN_KIND_INTERNAL,
		StartTimeUnixNano: uint64(start.UnixNano()),
		EndTimeUnixNano:   uint64(start.Add(took).UnixNano()),
	}
}

func decodeID(digits string) []byte {
	id, _ := hex.DecodeString(digits) // package trace has made or checked them
	return id
}

// addText appends an attribute, unless its value is empty.
func addText(attributes []*commonpb.KeyValue, key, value string) []*commonpb.KeyValue {
	if value == "" {
		return attributes
	}
	text := &commonpb.AnyValue{Value: &commonpb.AnyValue_StringValue{StringValue: validText(value)}}
	return append(attributes, &commonpb.KeyValue{Key: validText(key), Value: text})
}

// validText replaces invalid UTF-8, for which protobuf would reject the whole batch.
func validText(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
