package retry

import (
	"context"
	"fmt"
	"sync"
	"time"

	"modmirror/mirror/artifact"
)

const (
	// trialEvery is the average interval between trial requests. A trial is a request that is let
	// through to a failing host, to test whether it has recovered. Only one runs at a time.
	trialEvery = time.Second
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
//	silent    not even a probe is answered (silence.go): requests are refused; probing continues
//	limited   the host has answered 429 with Retry-After: requests are refused until then
//
// A refused request fails with a [Fault], which makes a [Loop] wait for the host to recover. Any
// complete response makes the host healthy again.
type Host struct {
	window time.Duration

	mu         sync.Mutex // guards the fields below
	hostStreak streak     // the host's consecutive failures, across all files
	// firstKey identifies the file that started the current run of failures. Repeated failures of
	// this file alone do not mark the whole host as failing.
	firstKey     string
	files        map[string]*streak // the failures of each file, by key
	limitedUntil time.Time          // when the Retry-After of a 429 response expires
	// cause describes why the last request failed. Any client may see it, so it must not contain a
	// module name.
	cause string
	// bodyPending is true if response headers have arrived, but no response has completed since.
	// While it is true, further headers do not reset the failure count; see noteHeader.
	bodyPending bool

	// trial is non-nil while a request is testing whether the host has recovered. It is closed when
	// that test ends.
	trial      chan struct{}
	trialBegan time.Time

	silence
}

// NewHost returns a Host with the given retry window, which is how long failed requests are
// retried. It returns nil if the window is 0.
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
	if h.hostStreak.isExpired(now, h.window) {
		h.hostStreak = streak{}
	}

	file = h.files[key]
	if file != nil && file.isExpired(now, h.window) {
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
		wait := h.trialWaitTime()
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

// trialWaitTime returns how long a request should wait for the outcome of the running trial
// request. Normally the wait is short, because a rejected request is simply retried. After the
// retry window has expired, a rejection is final and fails the client's build. Requests therefore
// wait up to trialLimit for the last trial of the window. The caller holds h.mu.
func (h *Host) trialWaitTime() time.Duration {
	windowEnd := h.hostStreak.since.Add(h.window)
	beganInWindow := !h.trialBegan.After(windowEnd.Add(trialEvery))
	windowExpired := !time.Now().Before(windowEnd)

	if beganInWindow && windowExpired && !h.isSilent() {
		return trialLimit - time.Since(h.trialBegan)
	}
	return trialWait - time.Since(h.trialBegan)
}

// admitNow is like [Host.Admit], but does not wait for the outcome of a request that is testing
// whether the host has recovered.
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
		return h.rejectionError(file, now)
	case h.isSilent():
		return h.admitSilent(now)
	case h.hostStreak.isFailing():
		if h.isTrialRunning(now) || !h.hostStreak.trials.AllowN(now, 1) {
			return h.rejectionError(file, now)
		}
		h.beginTrial(now)
	case file.isFailing() && !file.trials.AllowN(now, 1):
		return h.rejectionError(file, now)
	}

	h.hostStreak.noteRequest(now)
	file.noteRequest(now)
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
	t := h.limitedUntil
	if file != nil && file.notBefore.After(t) {
		t = file.notBefore
	}
	if h.hostStreak.isFailing() && h.hostStreak.notBefore.After(t) {
		t = h.hostStreak.notBefore
	}
	return t
}

// failingSince returns when the failures of the host or the file began. It returns the zero time if
// neither is currently known to be failing. The caller holds h.mu.
func (h *Host) failingSince(file *streak, now time.Time) (since time.Time) {
	for _, s := range []*streak{&h.hostStreak, file} {
		if s.isOngoing(now) && (since.IsZero() || s.since.Before(since)) {
			since = s.since
		}
	}
	return since
}

// rejectionError returns the error for a request that is not sent. The caller holds h.mu.
func (h *Host) rejectionError(file *streak, now time.Time) error {
	err := fmt.Errorf("not asked now, because its last requests failed (%s): %w", h.cause, artifact.ErrUnavailable)
	if file != nil {
		err = file.lastErr
	}
	return &Fault{
		Err:       err,
		Since:     h.failingSince(file, now),
		NotBefore: h.notBefore(file),
		counted:   true,
		unsent:    true,
	}
}

// isTrialRunning reports whether a request is testing if the host has recovered, and began less
// than trialLimit ago. The caller holds h.mu.
func (h *Host) isTrialRunning(now time.Time) bool {
	return h.trial != nil && now.Sub(h.trialBegan) < trialLimit
}

// beginTrial records the start of a request that tests whether the host has recovered. It replaces
// any such trial that is still running. The caller holds h.mu.
func (h *Host) beginTrial(now time.Time) {
	h.endTrial()
	h.trial = make(chan struct{})
	h.trialBegan = now
}

// endTrial wakes the requests that are waiting to learn whether the host has recovered. The caller
// holds h.mu.
func (h *Host) endTrial() {
	if h.trial != nil {
		close(h.trial)
		h.trial = nil
	}
}
