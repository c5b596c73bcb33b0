package otlp

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
)

const call = "00f067aa0ba902b7"

func encode(batch ...requests.Entry) *tracepb.TracesData {
	return newEncoder(Config{Redact: strings.NewReplacer("payroll", "(private)").Replace}).encode(batch)
}

func spansOf(batch ...requests.Entry) []*tracepb.Span {
	return encode(batch...).ResourceSpans[0].ScopeSpans[0].Spans
}

// tree returns the descendants of a span id, with their start and end in seconds after zero.
func tree(spans []*tracepb.Span, parent []byte, zero time.Time, indent string) (text string) {
	seconds := func(nanos uint64) float64 { return time.Unix(0, int64(nanos)).Sub(zero).Seconds() }
	for _, s := range spans {
		if string(s.ParentSpanId) == string(parent) {
			text += fmt.Sprintf("%s%s %v-%v\n", indent, s.Name, seconds(s.StartTimeUnixNano), seconds(s.EndTimeUnixNano))
			text += tree(spans, s.SpanId, zero, indent+"  ")
		}
	}
	return text
}

func TestSpansOfTwoNodesFormOneTree(t *testing.T) {
	edge := entry("a",
		trace.Step{Kind: trace.Queue, Took: time.Second},
		trace.Step{Kind: trace.SumDB, Node: "n2", Took: 2 * time.Second},
		trace.Step{Kind: trace.Node, Node: "n2", Call: call, Offset: 2 * time.Second, Took: time.Second / 2},
		trace.Step{Kind: trace.Other},
		trace.Step{Kind: trace.Node, Node: "n2", Call: call, Offset: 2500 * time.Millisecond, Took: time.Second / 2},
		trace.Step{Kind: trace.Client, Took: time.Second})
	owner := entry("a", trace.Step{Kind: trace.SumDB, Took: 2 * time.Second})
	owner.Parent, owner.For, owner.Start = call, "n1", edge.Start.Add(time.Second)

	spans := append(spansOf(edge), spansOf(owner)...)
	const want = `GET 0-5
  queue 0-1
  sumdb@n2 1-3
  node n2 1-4
    request of a node 1-3
      sumdb 1-3
  client 4-5
`
	if got := tree(spans, nil, edge.Start, ""); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
	for _, s := range spans {
		if got := hex.EncodeToString(s.TraceId); got != edge.TraceID() {
			t.Errorf("%s has the trace id %s, want %s", s.Name, got, edge.TraceID())
		}
	}
}

func TestOnlyStarterOfCallHasItsSpanID(t *testing.T) {
	wait := trace.Step{Kind: trace.Node, Node: "n2", Call: call, Took: time.Second}
	joined := wait
	joined.Joined = "starter"

	var got []string
	for _, s := range spansOf(entry("other", joined), entry("starter", wait, wait), entry("starter", wait)) {
		if hex.EncodeToString(s.SpanId) == call {
			got = append(got, hex.EncodeToString(s.TraceId))
		}
	}
	if want := entry("starter").Origin.TraceID(); len(got) != 1 || got[0] != want {
		t.Errorf("the call is a span of the traces %q, want only %s", got, want)
	}
}

func TestSpanHasNoClientAndNoErrorText(t *testing.T) {
	e := entry("a", trace.Step{Kind: trace.Git, Took: time.Second})
	e.Client, e.Address, e.Method, e.Path = "token secret", "secret address", "secret", "/payroll/\xff"
	e.Result = requests.Result{Status: 503, Failed: true, Err: "secret error"}

	body, err := proto.Marshal(encode(e))
	if text := string(body); err != nil || strings.Contains(text, "secret") || !strings.Contains(text, "/(private)/") {
		t.Errorf("got %q, %v; want a redacted path and no secret", body, err)
	}
	if got := spansOf(e)[0].Status.GetCode(); got != tracepb.Status_STATUS_CODE_ERROR {
		t.Errorf("status = %v, want an error", got)
	}
}

func TestServerSpanFollowsHTTPConventions(t *testing.T) {
	for status, wantType := range map[int]string{401: "", 403: "", 502: "502", 0: "cut_off", 200: "cut_off"} {
		e := entry("a")
		e.IsHTTPS, e.Result = true, requests.Result{Status: status, Failed: true}

		span, got := spansOf(e)[0], map[string]string{}
		for _, a := range span.Attributes {
			got[a.Key] = a.Value.GetStringValue()
		}
		isError := span.Status.GetCode() == tracepb.Status_STATUS_CODE_ERROR
		if got["error.type"] != wantType || isError != (wantType != "") || got["url.scheme"] != "https" {
			t.Errorf("%d: got %v with the status %v, want the error.type %q and https", status, got, span.Status, wantType)
		}
	}
}

func TestRequestLinksToTheRootSpanOfItsPrefetch(t *testing.T) {
	h := http.Header{}
	ctx, prefetch := trace.Branch(trace.Background(t.Context(), "prefetch"))
	defer trace.BeginCall(ctx, "n2", h).End(nil)

	var request trace.Trace
	request.Init(trace.Origin{ID: "build"}, time.Now(), nil)
	defer trace.Follow(trace.With(t.Context(), &request), prefetch).End()

	owner := entry("", trace.Step{Kind: trace.Upstream, Took: time.Second})
	owner.Origin, owner.For = trace.ReadOrigin(h), "n1"
	root := spansOf(owner)[0]

	spans := spansOf(entry("build", request.Steps(time.Now())...))
	links := spans[len(spans)-1].Links
	if len(links) != 1 || !bytes.Equal(links[0].TraceId, root.TraceId) || !bytes.Equal(links[0].SpanId, root.SpanId) {
		t.Errorf("got the links %v, want one to %v", links, root)
	}
	if root.ParentSpanId != nil {
		t.Errorf("the owner's span has the parent %x, which no node exports", root.ParentSpanId)
	}
}
