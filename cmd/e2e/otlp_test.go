//go:build long

package e2e

import (
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// spanSink is a collector that keeps all that it gets.
type spanSink struct {
	mu     sync.Mutex
	bodies strings.Builder
	spans  map[string]nodeSpan // by span id
}

type nodeSpan struct {
	*tracepb.Span
	node string
}

func newSpanSink(t *testing.T) (sink *spanSink, url string) {
	sink = &spanSink{spans: map[string]nodeSpan{}}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return // the node has stopped
		}
		var data tracepb.TracesData
		if err := proto.Unmarshal(body, &data); err != nil || r.URL.Path != "/v1/traces" || r.Header.Get("Api-Key") != "hunter2" {
			t.Errorf("%s with the headers %v: %v", r.URL, r.Header, err)
			return
		}

		sink.mu.Lock()
		defer sink.mu.Unlock()
		sink.bodies.Write(body)
		var node string
		for _, a := range data.ResourceSpans[0].Resource.Attributes {
			if a.Key == "service.instance.id" {
				node = a.Value.GetStringValue()
			}
		}
		for _, span := range data.ResourceSpans[0].ScopeSpans[0].Spans {
			if _, ok := sink.spans[string(span.SpanId)]; ok {
				t.Errorf("the span id of %q is used twice", span.Name)
			}
			sink.spans[string(span.SpanId)] = nodeSpan{span, node}
		}
	}))
	t.Cleanup(server.Close)
	return sink, server.URL
}

// chains returns a line for each span, with its ancestors up to the id of the first unknown one.
func (s *spanSink) chains() (lines string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, leaf := range s.spans {
		for span, ok := leaf, true; ok && string(span.TraceId) == string(leaf.TraceId); span, ok = s.spans[id] {
			lines += span.node + ":" + span.Name + " < "
			id = string(span.ParentSpanId)
		}
		lines += hex.EncodeToString([]byte(id)) + "\n"
	}
	return lines
}

func TestSpansOfEdgeAndNodesJoin(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	sink, url := newSpanSink(t)
	flags := []string{"--otlp-endpoint", url, "--otlp-header-file", s.Write("headers", "Api-Key: hunter2\n"),
		"--access-log", os.DevNull, "--access-log-private"}
	for _, n := range s.Nodes {
		n.Extra = append([]string{s.PrivateFlag("merger.example.test/plans")}, flags...)
	}
	s.StartNodes()
	s.WaitVoters(3)

	primary := s.Nodes[0]
	addToken := func(args ...string) string {
		return strings.TrimSpace(s.MustRun(append([]string{"token", "add", "--data-dir", primary.Dir, "--read", harness.CompanyHost}, args...)...))
	}
	token := addToken("builder")
	edge, err := harness.StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "edge.log"), s.Env(), append(flags,
		"--edge", primary.URL, "--edge-token-file", s.Write("edge-token", addToken("office", "--edge")), "--node-id", "edge",
		"--cache-size", "1MB", "--data-dir", "edge", "--sumdb", s.DB.Key(), "--drain-delay", "0s"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(edge.Kill)

	const parent = "00f067aa0ba902b7"
	var traces int
	get := func(p *harness.Process, path string, status int) {
		t.Helper()
		traces++
		resp, body, err := harness.CompanyGet(t.Context(), harness.CompanyLogin(p, token), path,
			"Traceparent", fmt.Sprintf("00-%032x-%s-01", traces, parent))
		if err != nil || resp.StatusCode != status {
			t.Fatalf("%s: %v %s, want %d", path, err, body, status)
		}
	}

	// The primary node fetches about a third of the modules itself.
	for i := range 20 {
		get(edge, zipAt(s.AddPublic(fmt.Sprint("lib", i))), http.StatusOK)
	}
	private := s.AddPrivate("payroll")
	for _, p := range []*harness.Process{edge, s.Nodes[0].Process, s.Nodes[1].Process, s.Nodes[2].Process} {
		get(p, zipAt(private), http.StatusOK)
		get(p, "/"+private.Path+"/@v/list", http.StatusOK)
		get(p, "/"+private.Path+"/@v/v1.9.0.info", http.StatusNotFound)
		get(p, "/merger.example.test/plans/@v/list?token="+token, http.StatusForbidden)
	}

	throughPrimary := primary.Name + ":GET < edge:node primary < edge:GET < " + parent
	s.WaitFor("a trace of three nodes", func() bool {
		return harness.HasLine(sink.chains(), ":request of a node < "+primary.Name+":node ", throughPrimary)
	}, sink.chains)

	s.MustStop(edge) // a node flushes its queue
	for _, n := range s.Nodes {
		s.MustStop(n.Process)
	}
	sink.mu.Lock()
	defer sink.mu.Unlock()
	s.WantContains(sink.bodies.String(), "/example.com/lib0/@v/v1.0.0.zip", "(private)")
	for _, secret := range []string{token, "hunter2", "builder", "office", "127.0.0.1", "payroll", "merger", harness.CompanyHost} {
		if strings.Contains(sink.bodies.String(), secret) {
			t.Errorf("a span has %q", secret)
		}
	}
}

func TestOnlyOTLPEndpointStartsExport(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	var exports atomic.Int32
	collector := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		exports.Add(1)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer collector.Close()

	start := func(args ...string) *harness.Process {
		env := append(s.Env(), "OTEL_TRACES_EXPORTER=otlp", "OTEL_EXPORTER_OTLP_ENDPOINT="+collector.URL)
		p, err := harness.StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "mirror.log"), env,
			append(args, append(s.Flags(), "--private", "corp.example")...))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Kill)
		s.WantStatus(p, "/corp.example/a/@v/list", http.StatusForbidden)
		return p
	}

	s.MustStop(start())
	if n := exports.Load(); n != 0 {
		t.Errorf("the variables alone caused %d exports", n)
	}

	p := start("--otlp-endpoint", "env")
	poll.WaitFor(t, "a counted drop", func() bool {
		_, metrics := s.Get(p, "/metrics")
		return harness.MetricIn(metrics, "modmirror_otlp_dropped_total") == 1
	})
	if status, _ := s.RunWithExitCode("status", "--data-dir", s.Data); !strings.Contains(status, "traces cannot be exported") {
		t.Errorf("the status has no problem:\n%s", status)
	}
	s.MustStop(p)

	for want, args := range map[string][]string{
		"--otlp-endpoint: want the URL": {"--otlp-endpoint", "localhost:4318"},
		"needs --otlp-endpoint":         {"--otlp-header-file", "headers"},
		"--otlp-header-file: open":      {"--otlp-endpoint", collector.URL, "--otlp-header-file", "missing"},
	} {
		out, code := s.RunWithExitCode(slices.Concat([]string{"serve", "--listen", "127.0.0.1:0"}, s.Flags(), args)...)
		if code != 2 || !strings.Contains(out, want) {
			t.Errorf("%q: exit code %d, want 2 and %q:\n%s", args, code, want, out)
		}
	}
}
