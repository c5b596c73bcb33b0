package s3

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/egress"
)

var (
	errStalled = errors.New("the server is unresponsive, or too slow")
	errNotS3   = errors.New("the response is 404, but not from an S3 server; check the endpoint")
)

const (
	minProgress = 32 << 10 // minimum number of bytes to transfer per Config.Stall
	maxDocument = 16 << 20 // size limit for responses other than object data
)

func newHTTPTransport(roots *x509.CertPool) *egress.Transport {
	t := egress.NewTransport(egress.Options{HTTP1: true, TLS: &tls.Config{RootCAs: roots}, IdleConns: 64})
	t.IdleConnTimeout = 15 * time.Second // Amazon closes idle connections after about 20 s
	t.DisableCompression = true          // never decompress an object stored with a Content-Encoding
	return t
}

// transport counts requests, aborts stalled ones, and limits the size of responses.
type transport struct {
	next     http.RoundTripper
	stall    time.Duration
	requests *prometheus.CounterVec
}

// operationKey is the context key for the operation name that labels a request in the metrics.
type operationKey struct{}

// retryAfterKey is the context key for a *string that receives the response's Retry-After header.
// It is needed because minio-go's errors do not include headers.
type retryAfterKey struct{}

func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	operation, _ := req.Context().Value(operationKey{}).(string)
	resp, err := t.send(req)
	t.requests.WithLabelValues(operation, resultLabel(resp)).Inc()

	if retryAfter, ok := req.Context().Value(retryAfterKey{}).(*string); ok && resp != nil {
		*retryAfter = resp.Header.Get("Retry-After")
	}
	return resp, err
}

func resultLabel(resp *http.Response) string {
	if resp == nil {
		return "failed"
	}

	// Stat gets status 416 when it requests the first byte of an empty object.
	status := resp.StatusCode
	switch {
	case status/100 == 2, status == http.StatusRequestedRangeNotSatisfiable:
		return "ok"
	case status == http.StatusNotFound:
		return "missing"
	case status == http.StatusPreconditionFailed, status == http.StatusConflict:
		return "exists"
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return "denied"
	case status == http.StatusTooManyRequests, status == http.StatusServiceUnavailable:
		return "throttled"
	}
	return "failed"
}

func (t *transport) send(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	req = req.WithContext(ctx)
	onStall := func() { cancel(errStalled) }

	uploadWatchdog := bounded.NewWatchdog(t.stall, minProgress, onStall)
	if req.Body != nil {
		req.Body = &upload{ReadCloser: req.Body, watchdog: uploadWatchdog}
	}
	uploadWatchdog.Resume()
	resp, err := t.next.RoundTrip(req)
	uploadWatchdog.Stop() // a server can answer while the request is still being sent
	if err != nil {
		defer cancel(nil)
		return nil, explainStall(ctx, err)
	}

	resp.Body = &download{
		body:     resp.Body,
		ctx:      ctx,
		cancel:   cancel,
		watchdog: bounded.NewWatchdog(t.stall, minProgress, onStall),
	}
	isObject := req.Method == http.MethodGet && req.URL.RawQuery == "" && resp.StatusCode/100 == 2
	if !isObject {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxDocument)
	}
	return rejectNonS3(req, resp)
}

// rejectNonS3 returns resp, or an error if resp is a 403 or 404 from something other than an S3
// server, such as a proxy.
func rejectNonS3(req *http.Request, resp *http.Response) (*http.Response, error) {
	isHTML := strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") // an S3 server would send XML
	if resp.StatusCode == http.StatusForbidden && isHTML && egress.IsProxied(req.URL.String()) {
		resp.Body.Close()
		return nil, &egress.Error{Host: req.URL.Host, Status: resp.StatusCode, Page: true}
	}
	if resp.StatusCode != http.StatusNotFound || req.Method == http.MethodHead {
		return resp, nil
	}

	// minio-go treats any 404 as a missing object, even one from a misconfigured proxy. Check that
	// the body is a real S3 error.
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	if !bytes.Contains(body, []byte("<Code>")) {
		return nil, errNotS3
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// explainStall replaces err with errStalled if the request was canceled for making too little
// progress.
func explainStall(ctx context.Context, err error) error {
	if err != nil && err != io.EOF && context.Cause(ctx) == errStalled {
		return errStalled
	}
	return err
}

// upload wraps a request body. Its stall timer runs only between reads, which is when we are
// waiting for the server to accept data.
type upload struct {
	io.ReadCloser
	watchdog *bounded.Watchdog
}

func (u *upload) Read(p []byte) (int, error) {
	u.watchdog.Pause(len(p))
	defer u.watchdog.Resume()
	return u.ReadCloser.Read(p)
}

// download wraps a response body. Its stall timer runs only during reads, which is when we are
// waiting for the server.
type download struct {
	body     io.ReadCloser
	ctx      context.Context
	cancel   context.CancelCauseFunc
	watchdog *bounded.Watchdog
}

func (d *download) Read(p []byte) (int, error) {
	n, err := d.watchdog.Read(d.body, p)
	return n, explainStall(d.ctx, err)
}

func (d *download) Close() error {
	defer d.cancel(nil)
	return d.body.Close()
}
