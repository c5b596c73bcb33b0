package s3

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/egress"
)

var (
	errStalled = errors.New("the server is silent, or too slow")
	errNotS3   = errors.New("the answer is 404, but not that of an S3 server; check the endpoint")
)

const (
	minProgress = 32 << 10 // bytes in each period of Config.Stall
	maxDocument = 16 << 20 // bytes of an answer that is not an object
)

func newHTTPTransport(roots *x509.CertPool) *http.Transport {
	return &http.Transport{
		Proxy:                  egress.Proxy,
		OnProxyConnectResponse: egress.CheckTunnel,
		DialContext:            (&net.Dialer{Timeout: 10 * time.Second}).DialContext,
		TLSClientConfig:        &tls.Config{RootCAs: roots},
		TLSHandshakeTimeout:    10 * time.Second,
		MaxIdleConnsPerHost:    64,
		IdleConnTimeout:        15 * time.Second, // Amazon closes idle connections after about 20 s
		MaxResponseHeaderBytes: 64 << 10,
		DisableCompression:     true, // an object may have a Content-Encoding
	}
}

// transport counts requests, and bounds their waits and answers.
type transport struct {
	next     http.RoundTripper
	stall    time.Duration
	requests *prometheus.CounterVec
}

// operationKey is the key of a context's value that names the method of Store.
type operationKey struct{}

// retryAfterKey is the key of a *string that gets the Retry-After of the last answer. The errors of
// minio-go have no headers.
type retryAfterKey struct{}

func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	operation, _ := req.Context().Value(operationKey{}).(string)
	resp, err := t.send(req)
	t.requests.WithLabelValues(operation, resultOf(resp)).Inc()

	if retryAfter, ok := req.Context().Value(retryAfterKey{}).(*string); ok && resp != nil {
		*retryAfter = resp.Header.Get("Retry-After")
	}
	return resp, err
}

func resultOf(resp *http.Response) string {
	if resp == nil {
		return "failed"
	}
	switch status := resp.StatusCode; {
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
	sending := newWatchdog(t.stall, cancel)
	if req.Body != nil {
		req.Body = &upload{req.Body, sending}
	}
	sending.resume()
	resp, err := t.next.RoundTrip(req)
	sending.end()
	if err != nil {
		defer cancel(nil)
		return nil, causeOf(ctx, err)
	}
	resp.Body = &download{resp.Body, ctx, cancel, newWatchdog(t.stall, cancel)}
	if req.Method != http.MethodGet || req.URL.RawQuery != "" || resp.StatusCode/100 != 2 {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxDocument)
	}
	isPage := strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") // S3 refuses in XML
	if resp.StatusCode == http.StatusForbidden && isPage && egress.IsProxied(req.URL.String()) {
		resp.Body.Close()
		return nil, &egress.Error{Host: req.URL.Host, Status: resp.StatusCode, Page: true}
	}
	if resp.StatusCode != http.StatusNotFound || req.Method == http.MethodHead {
		return resp, nil
	}
	// minio-go takes any 404 for a missing object, also that of a proxy without a route.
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

func causeOf(ctx context.Context, err error) error {
	if err != nil && err != io.EOF && context.Cause(ctx) == errStalled {
		return errStalled
	}
	return err
}

// A watchdog cancels a request that has waited for the server for a period, and has not moved
// minProgress bytes in it. Time that the caller takes does not count.
type watchdog struct {
	period time.Duration
	timer  *time.Timer

	mu     sync.Mutex
	since  time.Time     // guarded by mu
	waited time.Duration // guarded by mu
	moved  int           // guarded by mu
	ended  bool          // guarded by mu
}

func newWatchdog(period time.Duration, cancel context.CancelCauseFunc) *watchdog {
	w := &watchdog{period: period, timer: time.AfterFunc(time.Hour, func() { cancel(errStalled) })}
	w.timer.Stop()
	return w
}

func (w *watchdog) resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.ended {
		w.since = time.Now()
		w.timer.Reset(w.period - w.waited)
	}
}

// pause stops the clock, and notes the bytes that have moved since resume.
func (w *watchdog) pause(moved int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer.Stop()
	w.waited += time.Since(w.since)
	if w.moved += moved; w.moved >= minProgress {
		w.waited, w.moved = 0, 0
	}
}

// end stops the clock for good. A server can answer while the request is still being sent.
func (w *watchdog) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ended = true
	w.timer.Stop()
}

// upload is the body of a request. The server has the turn between two reads.
type upload struct {
	io.ReadCloser
	watch *watchdog
}

func (u *upload) Read(p []byte) (int, error) {
	u.watch.pause(len(p))
	defer u.watch.resume()
	return u.ReadCloser.Read(p)
}

// download is the body of an answer. The server has the turn during a read.
type download struct {
	body   io.ReadCloser
	ctx    context.Context
	cancel context.CancelCauseFunc
	watch  *watchdog
}

func (d *download) Read(p []byte) (int, error) {
	d.watch.resume()
	n, err := d.body.Read(p)
	d.watch.pause(n)
	return n, causeOf(d.ctx, err)
}

func (d *download) Close() error {
	defer d.cancel(nil)
	return d.body.Close()
}
