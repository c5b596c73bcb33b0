// Package retry repeats requests after transient faults of other hosts. The go command never repeats
// a request, so one failed answer would fail a build. All parts of the product use this package:
//
//	Mark, MarkTransport, MarkStatus   mark an error as transient, by wrapping it in a Fault
//	Loop                              repeats a client's whole request while its error is marked
//	Host                              remembers one host's failures, and holds requests back from it
//	Send                              asks again if an answer stalls
//
// Only the outermost caller retries: the handler of a client's request, or a command. That way no
// slot or lock is held between attempts, and the retries of several layers do not multiply.
// Unmarked errors are never retried. They include refusals, failed verifications and this node's
// own failures, which a load balancer needs to see immediately.
//
// A request is repeated for a window of time, [DefaultWindow] unless the operator sets another. The
// window begins with the first failure of the request, or earlier if the host was failing already.
// So a host that has failed for a whole window counts as down, and requests to it fail at once. A
// node passes the age of a fault on to other nodes and edges in a header:
//
//	HTTP/1.1 503 Service Unavailable
//	Modmirror-Fault-Age: 12
//
// A window of 0 turns everything off: each request is sent once.
package retry

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"strconv"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
)

// Fault wraps an error to mark it as a transient failure of a remote host, which is worth retrying.
// It preserves the error's message and class. A Fault is immutable once it has been returned.
type Fault struct {
	Err error
	// Since is when the host's current run of failures began. It is zero if this may be an isolated
	// failure.
	Since time.Time
	// NotBefore is the earliest time to retry according to the host's Retry-After header, or zero.
	NotBefore time.Time

	status int // the HTTP status; 0 if there was no answer
	// counted is true if a [Host] on this or another node has already recorded the failure, so that
	// it is not counted twice.
	counted bool
	unsent  bool // the request was never sent, because [Host.Admit] rejected it
}

func (f *Fault) Error() string { return f.Err.Error() }
func (f *Fault) Unwrap() error { return f.Err }

// RetryIn returns the time left until the host's Retry-After expires, or 0.
func (f *Fault) RetryIn() time.Duration { return max(0, time.Until(f.NotBefore)) }

// Of returns the Fault in err, or nil. It also returns nil if a caller has wrapped the Fault in a
// final answer, such as "not found" or a refusal.
func Of(err error) *Fault {
	if err == nil {
		return nil
	}

	f, ok := errors.AsType[*Fault](err)
	if !ok || !artifact.IsFailure(err) || artifact.IsRefusal(err) {
		return nil
	}
	return f
}

// IsSingle reports whether err is an isolated [Fault], meaning that the host is not known to be
// failing repeatedly.
func IsSingle(err error) bool {
	f := Of(err)
	return f != nil && f.Since.IsZero()
}

// Mark marks err as transient. It returns nil and marked errors unchanged.
func Mark(err error) error {
	if err == nil || Of(err) != nil {
		return err
	}
	return &Fault{Err: err}
}

// MarkSince marks err as a transient fault that began at the given time, replacing any earlier
// mark. It is for callers that track the host's health themselves.
func MarkSince(err error, since time.Time) error {
	if err == nil {
		return nil
	}
	return &Fault{Err: err, Since: since, counted: true}
}

// MarkTransport marks the error of a request that got no complete answer. A canceled request,
// an invalid certificate and a refusal by the HTTP proxy are not transient, and stay unmarked.
func MarkTransport(err error) error {
	badCertificate := errors.As(err, new(*tls.CertificateVerificationError))
	if errors.Is(err, context.Canceled) || badCertificate || egress.IsRefusal(err) {
		return err
	}
	return Mark(err)
}

// StatusOf returns the status code of a git host's response. GitHub and others signal rate limiting
// with 403 and Retry-After. StatusOf turns that into 429, so that it is not mistaken for a rejected
// credential.
func StatusOf(resp *http.Response) int {
	if resp.StatusCode == http.StatusForbidden && resp.Header.Get("Retry-After") != "" {
		return http.StatusTooManyRequests
	}
	return resp.StatusCode
}

// MarkStatus marks the error for an HTTP answer if its status is 408, 429 or a 5xx other than 501.
// It reads Retry-After and [AgeHeader] from h, which may be nil.
func MarkStatus(err error, status int, h http.Header) error {
	busy := status == http.StatusRequestTimeout || status == http.StatusTooManyRequests
	transient := busy || status >= http.StatusInternalServerError && status != http.StatusNotImplemented
	if err == nil || !transient {
		return err
	}

	f := &Fault{Err: err, status: status}
	f.Since, f.counted = parseAge(h)
	if wait := ParseRetryAfter(h.Get("Retry-After"), time.Now()); wait > 0 {
		f.NotBefore = time.Now().Add(wait)
	}
	return f
}

// ParseRetryAfter parses a Retry-After header (RFC 9110, section 10.2.3). It returns at most an
// hour, and 0 for a malformed value or a past time.
func ParseRetryAfter(s string, now time.Time) time.Duration {
	var d time.Duration
	if n, err := strconv.Atoi(s); err == nil {
		d = time.Duration(min(max(n, 0), 3600)) * time.Second
	} else if t, err := http.ParseTime(s); err == nil {
		d = t.Sub(now)
	}
	return max(0, min(d, time.Hour))
}

// Either combines the errors of several sources, any of which could have answered a request. The
// result has the text and class of err. The other errors may be nil.
//
// The retry timing comes from the source that is most likely to answer soon, so that a permanently
// failing source does not stop the retries for another. Even a "not found" error is marked this
// way, because the caller may have further sources.
func Either(err error, others ...error) error {
	own, _ := errors.AsType[*Fault](err)
	best := own
	for _, other := range others {
		if f, ok := errors.AsType[*Fault](other); ok && (best == nil || f.windowUsed() < best.windowUsed()) {
			best = f
		}
	}

	if err == nil || best == own {
		return err
	}
	return best.withErr(err)
}

// windowUsed returns how much of the retry window will have elapsed by the time the host accepts
// another request. Repeated failures add briefWait, so that they always rank worse than a short
// Retry-After that [Briefly] would wait for.
func (f *Fault) windowUsed() time.Duration {
	if f.Since.IsZero() {
		return f.RetryIn()
	}
	return briefWait + time.Since(f.Since) + f.RetryIn()
}

// Oldest compares err with peerErr, the error that another node got from the same host. It returns
// err, backdated to the start of the peer's failures if those began earlier. This keeps a client's
// retry window from restarting at each node that a load balancer tries.
func Oldest(err, peerErr error) error {
	own, peer := Of(err), Of(peerErr)
	if own == nil || peer == nil {
		return err
	}
	if peer.Since.IsZero() || !peer.Since.Before(own.Since) {
		return err
	}

	older := own.withErr(err)
	older.Since = peer.Since
	return older
}

// WithPeerError is like [artifact.WithPeerError], but also backdates the fault as [Oldest] does.
func WithPeerError(err, peerErr error) error {
	return Oldest(artifact.WithPeerError(err, peerErr), peerErr)
}

// withErr returns a copy of f that wraps err.
func (f *Fault) withErr(err error) *Fault {
	c := *f
	c.Err = err
	return &c
}

// AgeHeader marks an error answer as caused by a fault of another host. Its value is the age of the
// fault in seconds, and not a start time, because clocks differ.
const AgeHeader = "Modmirror-Fault-Age"

// In returns how long a client should wait before retrying after err. It calls the error's RetryIn
// method, and returns 0 if there is no such method.
func In(err error) time.Duration {
	var e interface{ RetryIn() time.Duration }
	if !errors.As(err, &e) {
		return 0
	}
	return e.RetryIn()
}

// SetHeaders sets Retry-After and [AgeHeader] on the response to a request that failed with err.
// Retry-After is the delay that [In] returns, capped at one hour. It defaults to 5 seconds.
func SetHeaders(h http.Header, err error) {
	wait := 5 * time.Second
	if in := In(err); in > 0 {
		wait = min(in+time.Second-1, time.Hour)
	}

	h.Set("Retry-After", strconv.Itoa(int(wait/time.Second)))
	SetAge(h, err)
}

// SetAge sets [AgeHeader], which tells the client how long the remote host has been failing. It
// does nothing unless err is a [Fault].
func SetAge(h http.Header, err error) {
	f := Of(err)
	if f == nil {
		return
	}

	seconds := 0
	if !f.Since.IsZero() {
		seconds = int(time.Since(f.Since)/time.Second) + 1
	}
	h.Set(AgeHeader, strconv.Itoa(seconds))
}

// MarkAged marks an error from another node as transient if the response contains [AgeHeader].
func MarkAged(err error, h http.Header) error {
	if since, ok := parseAge(h); ok {
		return MarkSince(err, since)
	}
	return err
}

// parseAge converts the age in [AgeHeader] to the time when the failures began. An age of 0 stands
// for an isolated failure, and yields the zero time.
func parseAge(h http.Header) (since time.Time, ok bool) {
	seconds, err := strconv.ParseUint(h.Get(AgeHeader), 10, 31)
	if err != nil || seconds == 0 {
		return time.Time{}, err == nil
	}
	return time.Now().Add(-time.Duration(seconds) * time.Second), true
}
