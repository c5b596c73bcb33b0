package rest

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/stall"
)

// ErrStalled means that a request was aborted because it made too little progress.
var ErrStalled = errors.New("the server is unresponsive, or too slow")

// maxDocument is the size limit for responses other than object data.
const maxDocument = 16 << 20

// Network has the connections of one [Store], and their metrics.
type Network struct {
	prometheus.Collector
	Plain http.RoundTripper // without limits or metrics, for token services

	stall          time.Duration
	requests       *prometheus.CounterVec
	allowsMetadata bool
}

// NewNetwork returns a Network that trusts the CAs of c.
func NewNetwork(c Config) (*Network, error) {
	roots, err := c.rootCAs()
	if err != nil {
		return nil, err
	}

	t := egress.NewTransport(egress.Options{HTTP1: true, TLS: &tls.Config{RootCAs: roots}, IdleConns: 64})
	t.IdleConnTimeout = 15 * time.Second // Amazon closes idle connections after about 20 s
	t.DisableCompression = true          // never decompress an object stored with a Content-Encoding

	metrics := new(metric.Set)
	return &Network{
		Collector: metrics,
		Plain:     egress.Checked(t),
		stall:     cmp.Or(c.Stall, 30*time.Second),
		requests: metrics.CounterVec("modmirror_bucket_requests_total",
			"Requests to the bucket, including retries.", "operation", "result"),
		allowsMetadata: c.AllowsMetadata(),
	}, nil
}

// Transport returns the transport for a [Driver]. If check is not nil, it can turn a response into
// a failed request.
func (n *Network) Transport(check func(*http.Response) error) http.RoundTripper {
	return &transport{next: n.Plain, check: check, stall: n.stall, requests: n.requests}
}

// transport counts requests, aborts stalled ones, and limits the size of responses.
type transport struct {
	next     http.RoundTripper
	check    func(*http.Response) error // may be nil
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

	// Stat gets status 416 when it requests the first byte of an empty object. Google
	// accepts a part of an upload with 308.
	status := resp.StatusCode
	switch {
	case status/100 == 2, status == http.StatusRequestedRangeNotSatisfiable, status == http.StatusPermanentRedirect:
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
	onStall := func(error) { cancel(ErrStalled) }

	uploadWatchdog := stall.NewWatchdog(t.stall, onStall)
	if req.Body != nil && req.Body != http.NoBody {
		req.GetBody = nil // a retry by net/http would bypass the watchdog
		req.Body = &upload{ReadCloser: req.Body, watchdog: uploadWatchdog}
	}
	uploadWatchdog.Resume()
	resp, err := t.next.RoundTrip(req)
	uploadWatchdog.Stop() // a server can answer while the request is still being sent
	if err != nil {
		defer cancel(nil)
		if context.Cause(ctx) == ErrStalled {
			err = ErrStalled
		}
		return nil, err
	}

	resp.Body = stall.WatchBody(ctx, onStall, resp.Body, t.stall)
	isObject := ctx.Value(operationKey{}) == "get" && resp.StatusCode/100 == 2
	if !isObject {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxDocument)
	}

	isHTML := strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") // object stores send XML or JSON
	isBlockPage := resp.StatusCode == http.StatusForbidden && isHTML && resp.Header.Get(googleHeader) == ""
	if isBlockPage && egress.IsProxied(req.URL.String()) {
		err = &egress.Error{Host: req.URL.Host, Status: resp.StatusCode, Page: true}
	} else if t.check != nil {
		err = t.check(resp)
	}
	if err != nil {
		resp.Body.Close()
		return nil, err
	}
	return resp, nil
}

// googleHeader marks the responses of Google, which labels the errors of downloads as HTML.
const googleHeader = "X-Guploader-Uploadid"

// upload wraps a request body. Its stall timer runs only between reads, which is when we are
// waiting for the server to accept data.
type upload struct {
	io.ReadCloser
	watchdog *stall.Watchdog
}

func (u *upload) Read(p []byte) (int, error) {
	u.watchdog.Pause(len(p))
	defer u.watchdog.Resume()
	return u.ReadCloser.Read(p)
}
