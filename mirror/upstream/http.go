package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
)

// httpSource is a source that is reached over http or https.
type httpSource struct {
	base *url.URL // the upstream's URL, without user name and password
	// login returns the credential to send to the origin of base. It is nil if there is none.
	login func() credential.Login
	// backoff withholds a credential that the source rejects. If it is nil, every request is sent.
	backoff *credential.Backoff
	// private is true if the source serves private modules. Redirects that would reveal their paths
	// to another proxy are then rejected.
	private   bool
	isPrimary bool // the source is the primary mirror of this edge
	// addHeaders adds to the header of each request. It may be nil.
	addHeaders func(h http.Header, q request)
	// statusError classifies a response whose status is not 200.
	statusError func(source, url string, resp *http.Response, body io.Reader, login credential.Login) *Error

	config  Config
	network *network
	slots   *slots

	// A proxy may serve modules while its checksum database endpoint is down, so their health is
	// tracked separately.
	moduleHealth, sumdbHealth *retry.Host
}

func newHTTPSource(u *url.URL, c Config, n *network) *httpSource {
	base := *u
	base.User = nil
	s := &httpSource{base: &base, config: c, network: n, slots: n.slotsOf(egress.Origin(u), c.MaxPerHost)}
	s.backoff, s.statusError = new(credential.Backoff), statusError
	s.moduleHealth = retry.NewHost(c.RetryFor, s.probe)
	s.sumdbHealth = retry.NewHost(c.RetryFor, s.probe)
	s.moduleHealth.Brake, s.sumdbHealth.Brake = c.Brake, c.Brake

	if u.User != nil {
		password, _ := u.User.Password()
		login := credential.Basic(u.User.Username(), password)
		s.login = func() credential.Login { return login }
	}
	return s
}

func (s *httpSource) String() string { return s.base.String() }

func (s *httpSource) close() {
	s.moduleHealth.Close()
	s.sumdbHealth.Close()
	s.network.close()
}

// hostFor implements source. It returns nil for two kinds of request, which are excluded from
// health tracking. An "index" request may be slow by design. A "recheck" tests whether an earlier
// refusal still applies, and has its own schedule.
func (s *httpSource) hostFor(q request) *retry.Host {
	switch q.kind {
	case "index", "recheck":
		return nil
	case "sumdb":
		return s.sumdbHealth
	}
	return s.moduleHealth
}

func (s *httpSource) health(_ string, waited time.Duration) retry.Health {
	return s.moduleHealth.Health(waited)
}

func (s *httpSource) recheck() { s.moduleHealth.Recheck() }

// probe checks that the server works, with a cheap request for the base URL. It bypasses the
// concurrency limit, because hung requests may occupy every slot.
func (s *httpSource) probe(ctx context.Context) error {
	header := http.Header{"User-Agent": {s.config.UserAgent}}
	req := &http.Request{Method: http.MethodGet, URL: s.url(request{path: "/"}), Header: header}

	// Send the credential, or a load balancer might reject the probe without contacting its
	// backend.
	if login := s.credential(); !login.IsZero() {
		req.Header.Set("Authorization", login.Authorization())
	}

	resp, _, err := s.network.roundTrip(req.WithContext(ctx))
	if s.isFiltered(err) {
		return nil
	}
	return retry.ProbeResult(resp, err)
}

func (s *httpSource) credential() credential.Login {
	if s.login == nil {
		return credential.Login{}
	}
	return s.login()
}

// url returns the URL for q, escaped the way the go command does it: "!" becomes %21 for a module
// proxy, but not for a checksum database.
func (s *httpSource) url(q request) *url.URL {
	escaped := (&url.URL{Path: q.path}).EscapedPath()
	if q.kind == "sumdb" {
		escaped = strings.ReplaceAll(escaped, "%21", "!")
	}

	u := *s.base
	u.Path = strings.TrimSuffix(s.base.Path, "/") + q.path
	u.RawPath = strings.TrimSuffix(s.base.EscapedPath(), "/") + escaped
	u.RawQuery = q.query
	return &u
}

// open sends the request, unless [retry.Host] throttles it to protect a failing host. If the
// request stalls and is sent again, both attempts share one of the host's concurrency slots.
func (s *httpSource) open(ctx context.Context, q request) (*response, error) {
	host := s.hostFor(q)
	if err := host.Admit(ctx, q.path); err != nil {
		return nil, s.markThrottled(q, err)
	}

	leave, err := s.acquireSlot(ctx, q)
	if err != nil {
		return nil, err
	}

	began := time.Now()
	send := func(ctx context.Context) (*response, error) {
		q := q
		q.facts.waited = host.WaitSinceOutage(began)
		if s.login != nil {
			return s.sendWithLogin(ctx, q)
		}
		return s.sendOnce(ctx, q, credential.Login{})
	}
	resp, release, err := retry.Send(ctx, host, q.path, send, func(late *response) { late.body.Close() })
	if err == nil {
		resp.body = &slotBody{ReadCloser: resp.body, host: host, leave: func() { release(); leave() }}
		return resp, nil
	}

	leave()
	if errors.As(err, new(*Error)) {
		return nil, err
	}
	return nil, s.markThrottled(q, err)
}

// markThrottled wraps err in a throttledError, to show that [retry.Host] throttled or aborted the
// request and that it should not count against the host's health.
func (s *httpSource) markThrottled(q request, err error) error {
	// retry.Host may repeat the previous error for the same file, which is already an *Error.
	if _, ok := errors.AsType[*Error](err); !ok {
		err = &Error{Source: s.String(), URL: s.url(q).String(), Err: err}
	}
	return throttledError{err}
}

// throttledError marks a request that [retry.Host] throttled or aborted. Such a failure says
// nothing about the host's health.
type throttledError struct{ error }

func (e throttledError) Unwrap() error { return e.error }

// slotBody is a response body that releases its per-host concurrency slot when closed.
type slotBody struct {
	io.ReadCloser
	host  *retry.Host
	leave func()
}

func (b *slotBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if n > 0 {
		b.host.Alive()
	}
	return n, err
}

func (b *slotBody) Close() error {
	defer b.leave()
	return b.ReadCloser.Close()
}

// acquireSlot waits until the host's concurrency limit allows another request. The caller must call
// leave after closing the response body.
func (s *httpSource) acquireSlot(ctx context.Context, q request) (leave func(), err error) {
	defer trace.Begin(ctx, trace.Queue).End()
	wait, cancel := context.WithTimeout(ctx, s.slotTimeout(ctx, q))
	defer cancel()

	leave, busyErr := s.slots.acquire(wait, q.kind == "zip")
	if busyErr == nil {
		return leave, nil
	}

	e := transportError(ctx, s.String(), s.url(q).String(), wait.Err())
	if !errors.Is(e.Err, context.Canceled) {
		e.Err = fmt.Errorf("%w: %w", busyErr, e.Err)
	}
	return nil, e
}

// slotTimeout returns how long a request may wait for a concurrency slot. A zip can queue behind
// other zips for minutes even if the upstream is healthy, so it may wait until q.shareEnd, when the
// next upstream is tried.
func (s *httpSource) slotTimeout(ctx context.Context, q request) time.Duration {
	if q.kind == "zip" && q.timeShare > 0 && !q.lastResort {
		return time.Until(q.shareEnd)
	}
	return s.headerTimeout(ctx, q)
}

// sendOnce sends a request. If Range has led to a final error, such as a 404, only a request without
// it can confirm that.
func (s *httpSource) sendOnce(ctx context.Context, q request, login credential.Login) (*response, error) {
	resp, err := s.roundTrip(ctx, q, login)
	if isFinal := err != nil && retry.Of(err) == nil; isFinal && q.offset() > 0 && ctx.Err() == nil {
		q.facts.isRepeat = true
		return s.roundTrip(ctx, q, login)
	}
	return resp, err
}

// roundTrip sends one request and follows redirects.
func (s *httpSource) roundTrip(ctx context.Context, q request, login credential.Login) (*response, error) {
	target := s.url(q)
	requestURL := target.String()
	reqCtx, cancel := context.WithCancelCause(ctx)

	timeout := s.headerTimeout(ctx, q)
	timer := time.AfterFunc(timeout, func() {
		cancel(fmt.Errorf("no response for %v: %w", timeout.Round(time.Millisecond), context.DeadlineExceeded))
	})
	resp, err := s.follow(reqCtx, q, target, login)
	timer.Stop()
	if err != nil {
		if cause := context.Cause(reqCtx); cause != nil {
			err = cause
		}
		cancel(nil)
		return nil, s.requestError(ctx, requestURL, err)
	}

	if len(resp.TransferEncoding) > 0 {
		resp.Body = chunkedBody{resp.Body}
	}
	b := stall.WatchBody(reqCtx, cancel, resp.Body, s.idleTimeout(q))

	start, size, ok := rangeOf(resp, q)
	if !ok {
		defer b.Close()
		return nil, s.responseError(requestURL, resp, b, login)
	}

	if enc := resp.Header.Get("Content-Encoding"); enc != "" && enc != "identity" {
		b.Close()
		return nil, portalError(s.String(), requestURL, "the response is encoded as %.20q, which was not requested", enc)
	}

	return &response{
		url:         requestURL,
		contentType: resp.Header.Get("Content-Type"),
		header:      resp.Header,
		size:        size,
		start:       start,
		body:        b,
	}, nil
}

// chunkedBody reads a chunked HTTP/1.1 response in small steps. Within a chunk, net/http returns only
// when the buffer is full, so with a large buffer a slow source would look silent.
type chunkedBody struct{ io.ReadCloser }

func (b chunkedBody) Read(p []byte) (int, error) {
	return b.ReadCloser.Read(p[:min(len(p), 8*stall.MinRate)])
}

// responseError returns the error for a response whose status is not 200.
func (s *httpSource) responseError(requestURL string, resp *http.Response, body io.Reader,
	login credential.Login) error {
	e := s.statusError(s.String(), requestURL, resp, body, login)
	e.otherHost = resp.Request != nil && egress.Origin(resp.Request.URL) != egress.Origin(s.base)

	// Another mirror works, but no retry gets this zip from it.
	if pending, ok := errors.AsType[*artifact.PendingZipError](e.class); ok && e.Status == http.StatusBadGateway {
		pending.Err = artifact.ErrBadVersion
	} else if errors.Is(e.class, artifact.ErrLFS) && e.Status == http.StatusBadGateway {
		e.class = artifact.Mark(artifact.ErrBadVersion, artifact.ErrLFS)
	}

	if errors.Is(e, errNotCentre) {
		// Another server answered in place of the central mirror. It is probably a load balancer
		// with no healthy backend, so allow a retry.
		return retry.Mark(e)
	}
	return retry.MarkStatus(e, resp.StatusCode, resp.Header)
}

// requestError classifies the error of a request that got no final response. requestURL is
// the original URL.
func (s *httpSource) requestError(ctx context.Context, requestURL string, err error) error {
	if r, ok := errors.AsType[*egress.RedirectError](err); ok {
		return &Error{Source: s.String(), URL: requestURL, Status: r.Status, Err: r.Err}
	}
	if s.isFiltered(err) {
		return &Error{Source: s.String(), URL: requestURL, Status: http.StatusForbidden, Err: err}
	}

	if err == io.EOF {
		err = fmt.Errorf("closed the connection without a response: %w", err)
	}
	return markTransport(transportError(ctx, s.String(), requestURL, err))
}

// isFiltered reports whether an HTTP proxy blocked the request for a public module. Company filters
// block individual modules deliberately, so this is not an outage.
func (s *httpSource) isFiltered(err error) bool {
	proxyErr := egress.Of(err)
	return !s.private && proxyErr != nil && proxyErr.Page && proxyErr.Status == http.StatusForbidden
}

// markTransport marks e as a temporary fault, unless the mirror's own settings have caused it.
func markTransport(e *Error) error {
	if errors.Is(e, errPlainHTTP) {
		return e
	}
	return retry.MarkTransport(e)
}

// idleTimeout returns how long to wait for the next byte.
func (s *httpSource) idleTimeout(q request) time.Duration {
	idle := s.hostFor(q).StallTimeout(q.path, s.config.IdleTimeout)
	if q.lastResort || q.timeShare <= 0 {
		return idle
	}
	return min(idle, q.timeShare)
}

// headerTimeout returns how long to wait for the header.
func (s *httpSource) headerTimeout(ctx context.Context, q request) time.Duration {
	if left, ok := stall.TimeLeft(ctx); ok && q.lastResort {
		return left + time.Second // let the context expire first
	}
	if q.lastResort || q.timeShare <= 0 {
		return s.config.HeaderTimeout
	}
	return min(s.config.HeaderTimeout, time.Until(q.shareEnd))
}
