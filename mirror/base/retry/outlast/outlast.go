// Package outlast applies package retry to a command that sends many requests, such as an import.
// Each request has its own retry loop, and the command must not add another one around it.
//
// # Promises
//
//   - The command does not wait for a host that has never responded, because the address is
//     probably mistyped.
//   - An outage delays the command by one retry window in total, not one per request. If the host
//     is a mirror, the time that it has waited for its own upstream counts toward the window.
//   - Every request is sent at least once, unless the host has forbidden that with Retry-After.
//   - The user sees one message when the command has to wait, and none for an isolated failure.
package outlast

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/retry"
)

// Config controls how a command retries failed requests. The zero value disables retries.
type Config struct {
	Window time.Duration // how long a failing request is retried
	// Say, if not nil, tells the user why the command is waiting. Any goroutine may call it.
	Say func(line string)
}

// A failure that does not justify the full retry window (see isWorthWaiting) may still be a
// one-off. So it is retried briefly, within these limits.
const (
	briefAttempts = 3
	briefTime     = 2 * time.Second
)

// quietPause is the longest Retry-After that is waited out without a message to the user. It equals
// the default Retry-After in a mirror's error responses.
const quietPause = 5 * time.Second

// Host retries failed requests to one remote host. It is safe for concurrent use. A nil Host sends
// each request only once.
type Host struct {
	config Config
	name   string
	health *retry.Host

	mu         sync.Mutex // guards the fields below
	reached    bool       // whether the host has ever responded
	notifiedAt time.Time  // when we last told the user that we are waiting for the host
	// gaveUpAt maps an HTTP status to the last time we gave up on a request that failed with it.
	gaveUpAt map[int]time.Time
}

// Host returns a new Host, or nil if the retry window is 0. The name appears in messages, as in
// "the mirror at URL". For probe, see [retry.NewHost]. The caller must call Close.
func (c Config) Host(name string, probe func(context.Context) error) *Host {
	if c.Window <= 0 {
		return nil
	}
	return &Host{
		config:   c,
		name:     name,
		health:   retry.NewHost(c.Window, probe),
		gaveUpAt: map[int]time.Time{},
	}
}

// Close cancels any running health probes.
func (h *Host) Close() {
	if h != nil {
		h.health.Close()
	}
}

// Reached records that the host has responded. Until it has, [Host.Do] retries only briefly,
// because the address may be mistyped. Callers need Reached only for requests that do not go
// through Do.
func (h *Host) Reached() {
	if h == nil {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.reached = true
}

// Do calls send, and retries it while it fails with a [retry.Fault]. The key identifies the
// requested file. If ctx is cancelled between attempts, Do returns context.Cause(ctx).
func (h *Host) Do(ctx context.Context, key string, send func(context.Context) error) error {
	if h == nil {
		return send(ctx)
	}

	r := &request{host: h, key: key, send: send, began: time.Now()}
	loop := retry.Loop{Window: h.config.Window, Judge: r.judge, BeforePause: r.beforePause}
	err := loop.Do(ctx, r.attempt)
	if retry.Of(err) == nil {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.gaveUpAt[statusOf(err)] = time.Now()
	return err
}

// isWorthWaiting reports whether err should be retried for the full window. It returns false if the
// host has never responded, or if we recently gave up on a request with the same HTTP status.
//
// The second rule is for a mirror whose upstream is down. Such a mirror still serves its stored
// files, so [retry.Host] considers it healthy, and every missing file would cost a full window.
func (h *Host) isWorthWaiting(err error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	status := statusOf(err)
	return h.reached && (status == 0 || time.Since(h.gaveUpAt[status]) > h.config.Window)
}

// notifyUser tells the user why the command is waiting, at most once per retry window.
func (h *Host) notifyUser(reason string) {
	h.mu.Lock()
	due := time.Since(h.notifiedAt) > h.config.Window
	if due {
		h.notifiedAt = time.Now()
	}
	h.mu.Unlock()

	if due && h.config.Say != nil {
		h.config.Say(fmt.Sprintf("waiting up to %v for %s: %s", h.config.Window, h.name, printable.Text(reason)))
	}
}

// request holds the state of one call to [Host.Do].
type request struct {
	host  *Host
	key   string
	send  func(context.Context) error
	began time.Time

	attempts    int       // the number of times the request was sent
	lastErr     error     // the error of the last attempt
	firstFailed time.Time // when the first attempt failed, or zero
}

// attempt sends the request unless the circuit breaker rejects it. A request's first attempt
// overrides the breaker, except during a Retry-After. Otherwise a few broken files in a row would
// trip the breaker, and the following files would fail without ever being requested.
func (r *request) attempt(ctx context.Context) error {
	health := r.host.health
	if admitErr := health.Admit(ctx, r.key); admitErr != nil {
		sendAnyway := r.attempts == 0 && retry.Of(admitErr).RetryIn() == 0
		if !sendAnyway {
			return r.unsentError(admitErr)
		}
	}

	r.attempts++
	r.lastErr = r.send(ctx)
	isTransient := retry.Of(r.lastErr) != nil
	if !isTransient || statusOf(r.lastErr) != 0 {
		r.host.Reached()
	}
	if !isTransient && ctx.Err() == nil {
		// Record a success even after a permanent error, which is no sign of an unhealthy host.
		_ = health.Note(r.key, nil)
		return r.lastErr
	}
	return health.Note(r.key, r.lastErr)
}

// unsentError returns the error for an attempt that the circuit breaker rejected without sending
// it. It reuses the error message from the previous attempt, if there was one.
func (r *request) unsentError(admitErr error) error {
	if r.lastErr == nil {
		return admitErr
	}

	f := retry.Of(admitErr)
	return &retry.Fault{Err: r.lastErr, Since: f.Since, NotBefore: f.NotBefore}
}

// judge returns the fault in err if the request should be retried, or else nil. See
// [retry.Loop.Judge].
func (r *request) judge(err error) *retry.Fault {
	f := retry.Of(err)
	if f == nil || r.host.isWorthWaiting(err) {
		return f
	}

	if r.attempts < briefAttempts && time.Since(r.began)+f.RetryIn() < briefTime {
		return f
	}
	return nil
}

// beforePause is called before each pause between attempts. It tells the user about the delay if
// the request has been failing for a while, or if the host has asked for a long pause.
func (r *request) beforePause(err error, _ int) {
	if r.firstFailed.IsZero() {
		r.firstFailed = time.Now()
	}

	if time.Since(r.firstFailed) >= briefTime || retry.Of(err).RetryIn() > quietPause {
		r.host.notifyUser(err.Error())
	}
}

// statusError annotates an error with the HTTP status of the response that caused it.
type statusError struct {
	error
	status int
}

func (e *statusError) Unwrap() error { return e.error }

// statusOf returns the HTTP status of the response that caused err, or 0 if there was none.
func statusOf(err error) int {
	if e, ok := errors.AsType[*statusError](err); ok {
		return e.status
	}
	return 0
}

// MarkStatus is like [retry.MarkStatus], but also stores the HTTP status in the error. [Host.Do]
// retries only briefly if it has recently given up on a request with the same status.
func MarkStatus(err error, status int, h http.Header) error {
	if err == nil {
		return nil
	}
	return retry.MarkStatus(&statusError{error: err, status: status}, status, h)
}
