package retry

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"

	"modmirror/mirror/artifact"
)

const (
	// A trial is a request that tests whether a failing host works again. One runs at a time.
	trialEvery = time.Second // average interval between trial requests
	// trialWait is how long other requests wait to see whether a trial request succeeds.
	trialWait = time.Second
	// trialLimit is how long a trial request may go unanswered before another one may replace it.
	trialLimit = 5 * time.Second

	maxFiles = 1024 // the number of failing files that a Host remembers
)

// Host is a circuit breaker for one remote host. It is safe for concurrent use. A nil Host admits
// every request.
//
// Call Admit before each request, and Note with its result. Their key argument identifies the
// requested file, so that one failing file does not block requests for others. A host is in one of
// these states:
//
//	healthy   every request is admitted
//	failing   3 failures in a row: one request at a time is admitted, and the others are refused
//	silent    not even a probe is answered (silence.go): requests are refused, and probes go on
//	held      the host has answered 429 with Retry-After: requests are refused until then
//
// A refusal is a [Fault], so a [Loop] waits for the host. Any complete answer makes the host healthy.
type Host struct {
	window time.Duration

	mu  sync.Mutex // guards the fields below
	all streak     // the host's consecutive failures, across all files
	// firstKey identifies the file that started the current run of failures. Repeated failures of
	// this file alone do not mark the whole host as failing.
	firstKey  string
	files     map[string]*streak // the failures of each file, by key
	heldUntil time.Time          // when the Retry-After of a 429 response expires
	// cause describes why the last request failed. Any client may see it, so it must not contain a
	// module name.
	cause string
	// inBody is true if response headers have arrived but no response has completed since. Further
	// headers then do not reset the failure count; see noteHeader.
	inBody bool

	// trial is non-nil while a request is testing whether the host has recovered. It is closed when
	// that test ends.
	trial      chan struct{}
	trialBegan time.Time

	silence
}

// NewHost returns a Host with the given retry window, or nil if the window is 0.
//
// The probe function checks whether the host is reachable. It must send a request that a working
// host answers immediately, and return any transport error. If probe is nil, the host is never
// considered unresponsive. Otherwise the caller must call Close.
func NewHost(window time.Duration, probe func(context.Context) error) *Host {
	if window <= 0 {
		return nil
	}
	return &Host{window: window, files: map[string]*streak{}, silence: silence{probe: probe}}
}

// fileStreak returns the consecutive failures recorded for a file, or nil. It first discards
// expired failures, both the host's and the file's. The caller holds h.mu.
func (h *Host) fileStreak(key string, now time.Time) (file *streak) {
	if h.all.isOver(now, h.window) {
		h.all = streak{}
	}

	file = h.files[key]
	if file != nil && file.isOver(now, h.window) {
		delete(h.files, key)
		return nil
	}
	return file
}

// Admit returns nil if a request may be sent now. Otherwise it returns a [Fault] that matches
// [artifact.ErrUnavailable].
func (h *Host) Admit(ctx context.Context, key string) error {
	if h == nil {
		return nil
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	if trial := h.trial; trial != nil {
		wait := h.waitForTrial()
		h.mu.Unlock()
		select {
		case <-trial:
		case <-ctx.Done():
		case <-time.After(wait):
		}
		h.mu.Lock()
	}

	return h.admit(key)
}

// waitForTrial returns how long a request should wait for the outcome of the running trial request.
// Normally the wait is short. But once the retry window has expired, a rejection fails a build, so
// the last trial is awaited for the full trialLimit. The caller holds h.mu.
func (h *Host) waitForTrial() time.Duration {
	end := h.all.since.Add(h.window)
	if !h.trialBegan.After(end.Add(trialEvery)) && !time.Now().Before(end) && !h.isSilent() {
		return trialLimit - time.Since(h.trialBegan)
	}
	return trialWait - time.Since(h.trialBegan)
}

// admitNow is like [Host.Admit], but does not wait for a running trial request.
func (h *Host) admitNow(key string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.admit(key)
}

// admit decides whether to send a request, based on the recent failures of the host and the file.
// The caller holds h.mu.
func (h *Host) admit(key string) error {
	now := time.Now()
	file := h.fileStreak(key, now)

	switch {
	case now.Before(h.notBefore(file)):
		return h.refusal(file, now)
	case h.isSilent():
		return h.admitSilent(now)
	case h.all.isFailing():
		busy := h.trial != nil && now.Sub(h.trialBegan) < trialLimit
		if busy || !h.all.trials.AllowN(now, 1) {
			return h.refusal(file, now)
		}
		h.beginTrial(now)
	case file.isFailing() && !file.trials.AllowN(now, 1):
		return h.refusal(file, now)
	}

	h.all.admit(now)
	file.admit(now)
	return nil
}

// HasFailed reports whether the last request for a file has failed.
func (h *Host) HasFailed(key string) bool {
	if h == nil {
		return false
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	return h.fileStreak(key, time.Now()) != nil
}

// notBefore returns the earliest time at which the host's Retry-After headers allow a file to be
// requested again. The caller holds h.mu.
func (h *Host) notBefore(file *streak) time.Time {
	t := h.heldUntil
	if file != nil && file.notBefore.After(t) {
		t = file.notBefore
	}
	if h.all.isFailing() && h.all.notBefore.After(t) {
		t = h.all.notBefore
	}
	return t
}

// failingSince returns when the failures of the host or the file began. It returns zero unless one
// of the two is known to fail now. The caller holds h.mu.
func (h *Host) failingSince(file *streak, now time.Time) (since time.Time) {
	for _, s := range []*streak{&h.all, file} {
		if s.provesFailure(now) && (since.IsZero() || s.since.Before(since)) {
			since = s.since
		}
	}
	return since
}

// refusal returns the error for a request that is not sent. The caller holds h.mu.
func (h *Host) refusal(file *streak, now time.Time) error {
	err := fmt.Errorf("not asked now, because its last requests failed (%s): %w", h.cause, artifact.ErrUnavailable)
	if file != nil {
		err = file.err
	}
	return &Fault{Err: err, Since: h.failingSince(file, now), NotBefore: h.notBefore(file), counted: true, unsent: true}
}

// beginTrial records the start of a trial request, replacing any running one. The caller holds
// h.mu.
func (h *Host) beginTrial(now time.Time) {
	h.endTrial()
	h.trial, h.trialBegan = make(chan struct{}), now
}

// endTrial wakes the requests that are waiting to learn whether the host has recovered. The caller
// holds h.mu.
func (h *Host) endTrial() {
	if h.trial != nil {
		close(h.trial)
		h.trial = nil
	}
}

// Note records the result of a request, and returns err. If err is a [Fault], the returned error
// also says when the failures began.
func (h *Host) Note(key string, err error) error {
	if h == nil {
		return err
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	f := Of(err)

	switch {
	case f != nil && !f.counted:
		return h.noteFailure(key, f.withErr(err))
	case f != nil && f.status == 0:
	// There is nothing to record. Either Admit rejected the request before it was sent, or Send has
	// already counted this failure.
	case f != nil, !artifact.IsFailure(err), artifact.IsRefusal(err):
		// The host has responded, so it is healthy. This holds even if it is a mirror that reports
		// a failure of its own upstream.
		h.noteAnswer()
		delete(h.files, key)
	default:
		// The request was canceled, or failed on this node.
		h.all.asked = time.Time{}
		if file := h.files[key]; file != nil {
			file.asked = time.Time{}
		}
		h.endTrial()
	}
	return err
}

// noteFailure records a failure against both the file and the host. It sets f.Since and returns f.
// The caller holds h.mu.
func (h *Host) noteFailure(key string, f *Fault) error {
	now := time.Now()
	file := h.fileStreak(key, now)
	if file == nil {
		if len(h.files) >= maxFiles {
			clear(h.files)
		}
		file = &streak{}
		h.files[key] = file
	}
	file.add(f, now)

	if h.all.failures == 0 {
		h.firstKey = key
	}
	h.all.add(f, now)

	// One broken file must not make the whole host fail. But a rate limit concerns all files.
	rateLimited := f.status == http.StatusTooManyRequests
	if key == h.firstKey && h.all.failures == 2 && !rateLimited {
		h.all.failures = 1
	}

	if rateLimited && file.notBefore.After(h.heldUntil) {
		h.heldUntil = file.notBefore
	}
	if f.status != 0 {
		h.noteAlive(now)
	}
	h.cause = causeOf(f)
	h.endTrial()

	f.Since = h.failingSince(file, now)
	f.counted = true
	// Clear the status in case f is passed to Note again. Note would mistake an already counted
	// fault with an HTTP status for a healthy mirror's report about its own upstream.
	f.status = 0
	return f
}

// Alive records that part of a response body has arrived. This keeps the host from being considered
// unresponsive when downloads leave no bandwidth for health probes.
func (h *Host) Alive() {
	if h == nil {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.noteAlive(time.Now())
}

// noteHeader records that response headers have arrived. That resets the host's failure count, so
// other requests need not wait for a long download to finish. The count is reset only once until a
// response completes, because a host that truncates every body still sends headers.
func (h *Host) noteHeader() {
	h.mu.Lock()
	defer h.mu.Unlock()

	if !h.inBody {
		h.all = streak{}
	}
	h.inBody = true
	h.noteAlive(time.Now())
	h.endTrial()
}

// noteAnswer records a complete response, which resets the host's failure count. The caller holds
// h.mu.
func (h *Host) noteAnswer() {
	h.all, h.inBody = streak{}, false
	h.noteAlive(time.Now())
	h.endTrial()
}

// causeOf returns a short description of a failure that reveals neither a module nor an address.
func causeOf(f *Fault) string {
	if number, ok := errors.AsType[syscall.Errno](f); ok {
		return number.Error()
	}

	switch {
	case f.status != 0:
		return fmt.Sprintf("%d %s", f.status, http.StatusText(f.status))
	case errors.As(f, new(*net.DNSError)):
		return "its name does not resolve"
	case isTimeout(f):
		return "no answer in time"
	}
	return "no complete answer"
}

func isTimeout(err error) bool {
	var t interface{ Timeout() bool }
	return errors.Is(err, context.DeadlineExceeded) || errors.As(err, &t) && t.Timeout()
}
