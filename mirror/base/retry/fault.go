// Package retry repeats requests after transient faults of other hosts. The go command never
// repeats a request, so a single error response would fail a build. All parts of the product use
// this package:
//
//	Mark, MarkTransport, MarkStatus   mark an error as transient, by wrapping it in a Fault
//	Loop                              repeats a client's whole request while its error is marked
//	Host                              holds one host's Health, and limits requests while it fails
//	Brake                             stops prefetch when a host limits the rate of requests
//	Send                              sends a duplicate request if the response is slow to arrive
//
// Only the outermost caller retries: the handler of a client's request, or a command. That way no
// slot or lock is held between attempts, and the retries of several layers do not multiply.
// The exception is a download that has bytes to lose; see [Loop.Resume].
// Unmarked errors are never retried. They include refusals, failed verifications and this node's
// own failures, which a load balancer needs to see immediately.
//
// A request is retried for a limited time, the retry window, which defaults to [DefaultWindow]. The
// window begins with the request's first failure or, if the host was already failing, with the
// host's first failure. So once a host has been failing for a whole window, it counts as down, and
// requests to it fail immediately. A node tells its clients, such as other nodes, for how many
// seconds the host has been failing:
//
//	HTTP/1.1 503 Service Unavailable
//	Modmirror-Fault-Age: 12
//
// A window of 0 turns retries off: each request is sent once. Health is still tracked.
package retry

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
)

// Fault wraps an error to mark it as a transient failure of a remote host, which is worth retrying.
// It keeps the error's message, and errors.Is still matches the wrapped error. A Fault is immutable
// once it has been returned.
type Fault struct {
	Err error
	// Since is when the host's current run of failures began. It is zero if this may be an isolated
	// failure.
	Since time.Time
	// NotBefore is the earliest time to retry according to the host's Retry-After header, or zero.
	NotBefore time.Time
	// Grace extends the retry window by the time that recovery takes once the cause has ended, such
	// as the election after a partition.
	Grace time.Duration

	// suspectedSince is when the host's failures began. It is set instead of Since if they span a
	// whole retry window, but the host may have recovered in between; see streak.unconfirmed.
	suspectedSince time.Time

	status int // the HTTP status; 0 if there was no response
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
// definitive error, such as "not found" or a refusal.
func Of(err error) *Fault {
	if err == nil {
		return nil
	}

	f, ok := errors.AsType[*Fault](err)
	if !ok || !artifact.IsFailure(err) || artifact.IsBadData(err) {
		return nil
	}
	return f
}

// IsIsolated reports whether err is an isolated [Fault], meaning that the host is not known to be
// failing repeatedly.
func IsIsolated(err error) bool {
	f := Of(err)
	return f != nil && f.Since.IsZero()
}

// Mark marks err as transient. If err is nil or already marked, it is returned unchanged.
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

// MarkTransport marks err, the error from a request that got no complete response, as transient. A
// canceled request, an invalid certificate and a refusal by the HTTP proxy are not transient, and
// stay unmarked.
func MarkTransport(err error) error {
	if errors.Is(err, context.Canceled) || isBadCertificate(err) || egress.IsRefusal(err) {
		return err
	}

	if isTLSResponse(err) {
		err = artifact.MayHaveMoved(err)
	}
	return Mark(err)
}

func isBadCertificate(err error) bool { return errors.As(err, new(*tls.CertificateVerificationError)) }

// isTLSResponse reports whether a host has ended a TLS handshake with an alert, or speaks no TLS.
func isTLSResponse(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" || errors.As(err, new(tls.RecordHeaderError)) ||
		errors.Is(err, http.ErrSchemeMismatch)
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

// MarkStatus marks err as transient if the HTTP response's status is 408, 429 or a 5xx other than
// 501. It reads Retry-After and [AgeHeader] from h, which may be nil.
func MarkStatus(err error, status int, h http.Header) error {
	busy := status == http.StatusRequestTimeout || status == http.StatusTooManyRequests
	transient := busy || status >= http.StatusInternalServerError && status != http.StatusNotImplemented
	if err == nil || !transient {
		return err
	}

	if status == http.StatusTooManyRequests { // the host works for its other clients
		err = artifact.MayHaveMoved(err)
	}

	f := &Fault{Err: err, status: status}
	f.Since, f.counted = parseAge(h)
	if wait := ParseRetryAfter(h.Get("Retry-After"), time.Now()); wait > 0 {
		f.NotBefore = time.Now().Add(wait)
	}
	return f
}

// outageStart returns when the host's outage began, even if that outage is only suspected. It
// returns the zero time for an isolated failure.
func (f *Fault) outageStart() time.Time { return cmp.Or(f.Since, f.suspectedSince) }

// withErr returns a copy of f that wraps err.
func (f *Fault) withErr(err error) *Fault {
	c := *f
	c.Err = err
	return &c
}
