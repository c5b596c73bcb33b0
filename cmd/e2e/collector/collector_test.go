package collector

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/collector/client"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/ptrace"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
	"go.opentelemetry.io/collector/receiver/receivertest"
)

const (
	traceID = "4bf92f3577b34da6a3ce929d0e0e4736"
	parent  = "00f067aa0ba902b7"
	path    = "/example.com/hello/@v/list"
)

// The receiver has TLS, and its pipeline refuses the first spans, as a memory limiter may.
func TestReceiverAcceptsSpans(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var hasRefused atomic.Bool
	received := make(chan ptrace.Traces, 10)
	cert, key := writeCertificate(t)
	receiver := startReceiver(t, cert, key, func(ctx context.Context, traces ptrace.Traces) error {
		if got := client.FromContext(ctx).Metadata.Get("Api-Key"); !slices.Equal(got, []string{"hunter2"}) {
			t.Errorf("Api-Key = %q, want that of the header file", got)
		}
		if !hasRefused.Swap(true) {
			return errors.New("busy")
		}
		received <- traces
		return nil
	})
	mirror := startMirror(t, cert, "--otlp-endpoint", "https://"+receiver, "--otlp-header-file", write(t, []byte("Api-Key: hunter2\n")))

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, mirror+path, nil)
	check(t, err)
	req.Header.Set("Traceparent", "00-"+traceID+"-"+parent+"-01")
	resp, err := http.DefaultClient.Do(req)
	check(t, err)
	resp.Body.Close()

	select {
	case traces := <-received:
		checkSpans(t, traces.ResourceSpans().At(0))
	case <-ctx.Done():
		t.Fatal("the receiver got no spans")
	}
}

func checkSpans(t *testing.T, got ptrace.ResourceSpans) {
	resource := got.Resource().Attributes().AsRaw()
	if resource["service.name"] != "modmirror" || resource["service.instance.id"] != "n1" {
		t.Errorf("resource = %v, want modmirror and n1", resource)
	}

	spans := got.ScopeSpans().At(0).Spans()
	request := spans.At(0)
	attributes := request.Attributes().AsRaw()
	if attributes["url.path"] != path || attributes["http.response.status_code"] != int64(http.StatusOK) {
		t.Errorf("attributes = %v, want the path and 200", attributes)
	}
	if request.Kind() != ptrace.SpanKindServer || request.ParentSpanID().String() != parent {
		t.Errorf("the request is a %v span below %v, want a server span below %s", request.Kind(), request.ParentSpanID(), parent)
	}

	var steps []string
	end := request.StartTimestamp()
	for i := 1; i < spans.Len(); i++ {
		step := spans.At(i)
		if step.TraceID().String() != traceID || step.ParentSpanID() != request.SpanID() || step.StartTimestamp() < end {
			t.Errorf("the step %s does not continue the request", step.Name())
		}
		steps, end = append(steps, step.Name()), step.EndTimestamp()
	}
	if !slices.Contains(steps, "upstream") || end > request.EndTimestamp() {
		t.Errorf("the steps %q end at %v, want upstream among them, and %v at the latest", steps, end, request.EndTimestamp())
	}
}

// startReceiver returns the address of a receiver that passes spans to consume.
func startReceiver(t *testing.T, cert, key string, consume consumer.ConsumeTracesFunc) string {
	addr := freeAddress(t)
	factory := otlpreceiver.NewFactory()
	config := factory.CreateDefaultConfig()
	check(t, confmap.NewFromStringMap(map[string]any{
		"protocols::http::endpoint":         addr,
		"protocols::http::include_metadata": true,
		"protocols::http::tls::cert_file":   cert,
		"protocols::http::tls::key_file":    key,
	}).Unmarshal(config))

	next, err := consumer.NewTraces(consume)
	check(t, err)
	receiver, err := factory.CreateTraces(t.Context(), receivertest.NewNopSettings(factory.Type()), config, next)
	check(t, err)
	check(t, receiver.Start(t.Context(), componenttest.NewNopHost()))
	t.Cleanup(func() { check(t, receiver.Shutdown(context.Background())) })
	return addr
}

// startMirror returns the URL of a ready node that trusts a certificate, and whose upstream has a list.
func startMirror(t *testing.T, cert string, args ...string) string {
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != path {
			http.NotFound(w, r)
			return
		}
		time.Sleep(10 * time.Millisecond) // a step needs a millisecond to get a span
		fmt.Fprintln(w, "v1.0.0")
	}))
	t.Cleanup(upstream.Close)

	addr := freeAddress(t)
	cmd := exec.CommandContext(t.Context(), "../../../bin/modmirror", append([]string{"serve", "--node-id", "n1",
		"--listen", addr, "--peer-listen", "127.0.0.1:0", "--data-dir", t.TempDir(),
		"--upstream", upstream.URL, "--sumdb", "sum.golang.org " + upstream.URL}, args...)...)
	cmd.Env = []string{"HOME=" + t.TempDir(), "SSL_CERT_FILE=" + cert, "HTTPS_PROXY=http://127.0.0.1:1"}
	cmd.Stderr = t.Output()
	check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context has killed it

	deadline := time.Now().Add(time.Minute)
	for pace := time.Tick(50 * time.Millisecond); time.Now().Before(deadline); <-pace {
		if resp, err := http.Get("http://" + addr + "/readyz"); err == nil {
			resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return "http://" + addr
			}
		}
	}
	t.Fatal("the mirror does not become ready")
	return ""
}

// writeCertificate returns the files of package httptest's certificate for 127.0.0.1.
func writeCertificate(t *testing.T) (cert, key string) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()

	private, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	check(t, err)
	return write(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})),
		write(t, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
}

func write(t *testing.T, data []byte) string {
	name := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(name, data, 0o600))
	return name
}

func freeAddress(t *testing.T) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer ln.Close()
	return ln.Addr().String()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
