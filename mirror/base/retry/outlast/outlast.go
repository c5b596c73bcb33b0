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

	"modmirror/mirror/artifact"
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
// the value that nodes send by default.
const quietPause = 5 * time.Second

// Host retries failed requests to one remote host. It is safe for concurrent use. A nil Host sends
// each request only once.
type Host struct {
	config Config
	name   string
	health *retry.Host

	mu      sync.Mutex // guards the fields below
	reached bool       // whether the host has ever responded
	said    time.Time  // when we last told the user that we are waiting for the host
	// givenUp maps an HTTP status to the last time we gave up on a request that failed with it.
	givenUp map[int]time.Time
}

// Host returns a new Host, or nil if the retry window is 0. The name appears in messages, as in
// "the mirror at URL". For probe, see [retry.NewHost]. The caller must call Close.
func (c Config) Host(name string, probe func(context.Context) error) *Host {
	if c.Window <= 0 {
		return nil
	}
	return &Host{config: c, name: name, health: retry.NewHost(c.Window, probe), givenUp: map[int]time.Time{}}
}

// Close cancels any running health probes.
func (h *Host) Close() {
	if h != nil {
		h.health.Close()
	}
}

// Reached records that the host has answered. A caller uses it for requests that it sent without Do.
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
	err := retry.Loop{Window: h.config.Window, Judge: r.judge, Waits: r.waits}.Do(ctx, r.attempt)
	if retry.Of(err) == nil {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.givenUp[statusOf(err)] = time.Now()
	return err
}

// isWorthWaiting reports whether err should be retried for the full window. It returns false if the
// host has never responded, or if we recently gave up on a request with the same HTTP status.
// [retry.Host] misses the second case if the host still serves its stored files.
func (h *Host) isWorthWaiting(err error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	status := statusOf(err)
	return h.reached && (status == 0 || time.Since(h.givenUp[status]) > h.config.Window)
}

// say tells the user why the command is waiting, at most once per retry window.
func (h *Host) say(reason string) {
	h.mu.Lock()
	due := time.Since(h.said) > h.config.Window
	if due {
		h.said = time.Now()
	}
	h.mu.Unlock()

	if due && h.config.Say != nil {
		h.config.Say(fmt.Sprintf("waiting up to %v for %s: %s", h.config.Window, h.name, artifact.PlainText(reason)))
	}
}

// request is one call of Do.
type request struct {
	host  *Host
	key   string
	send  func(context.Context) error
	began time.Time

	attempts    int       // the number of times the request was sent
	last        error     // the error of the last attempt
	firstFailed time.Time // when the first attempt failed, or zero
}

// attempt sends the request if the host's health allows it. The first attempt is sent even to a
// failing host, unless a Retry-After forbids it. A few broken files in a row look like an outage,
// and must not make the following files fail untried.
func (r *request) attempt(ctx context.Context) error {
	health := r.host.health
	if refusal := health.Admit(ctx, r.key); refusal != nil && (r.attempts > 0 || retry.Of(refusal).RetryIn() > 0) {
		return r.heldBack(refusal)
	}

	r.attempts++
	r.last = r.send(ctx)
	if retry.Of(r.last) == nil || statusOf(r.last) != 0 {
		r.host.Reached()
	}
	if retry.Of(r.last) == nil && ctx.Err() == nil {
		// Record a success even after a permanent error, which is no sign of an unhealthy host.
		_ = health.Note(r.key, nil)
		return r.last
	}
	return health.Note(r.key, r.last)
}

// heldBack returns the error for an attempt that the circuit breaker rejected without sending it.
// It reuses the error message from the previous attempt, if there was one.
func (r *request) heldBack(refusal error) error {
	if r.last == nil {
		return refusal
	}

	f := retry.Of(refusal)
	return &retry.Fault{Err: r.last, Since: f.Since, NotBefore: f.NotBefore}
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

// waits is called before each pause between attempts. It tells the user about the delay if the
// request has been failing for a while, or if the host has asked for a long pause.
func (r *request) waits(err error, _ int) {
	if r.firstFailed.IsZero() {
		r.firstFailed = time.Now()
	}

	if time.Since(r.firstFailed) >= briefTime || retry.Of(err).RetryIn() > quietPause {
		r.host.say(err.Error())
	}
}

// statusError annotates an error with the HTTP status of the response that caused it.
type statusError struct {
	error
	status int
}

func (e *statusError) Unwrap() error { return e.error }

// statusOf returns the HTTP status of the answer that has caused err, or 0 if there was none.
func statusOf(err error) int {
	if e, ok := errors.AsType[*statusError](err); ok {
		return e.status
	}
	return 0
}

// MarkStatus is like [retry.MarkStatus], but also records the status for [Host.Do].
func MarkStatus(err error, status int, h http.Header) error {
	if err == nil {
		return nil
	}
	return retry.MarkStatus(&statusError{err, status}, status, h)
}
