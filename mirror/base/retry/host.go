package retry

import (
	"context"
	"errors"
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

// Host holds the health of one remote host, and acts as its circuit breaker. It is safe for
// concurrent use. A nil Host admits every request.
//
// Call Admit before each request, and Note with its result. Their key argument identifies the
// requested file. What is admitted depends on the host's [State]:
//
//	Up, Suspect   every request, except frequent retries of files that keep failing
//	Down          one request at a time
//	Silent        hardly any request; probing continues
//
// After a 429 with Retry-After, nothing is admitted until that time. A refused request fails with a
// [Fault], which makes a [Loop] wait for the host to recover. Any complete response means Up.
type Host struct {
	// Brake is told of each 429 if prefetch uses this host. Set it before the first request.
	Brake *Brake

	window time.Duration

	mu         sync.Mutex // guards the fields below
	hostStreak streak     // the host's consecutive transient failures, across all files
	onlyKey    string     // the only file that has failed in hostStreak, or "" if several have
	// failures counts consecutive failures of any kind, such as an invalid certificate.
	failures     int
	files        map[string]*streak // the failures of each file, by key
	limitedUntil time.Time          // when the Retry-After of a 429 response expires
	// cause describes why the last request failed. Any client may see it, so it must not contain a
	// module name.
	cause       string
	rateLimited bool // whether that cause is a 429
	// bodyPending is true if response headers have arrived, but no response has completed since.
	// While it is true, further headers do not reset the failure count; see noteHeader.
	bodyPending bool

	// trial is non-nil while a request is testing whether the host has recovered. It is closed when
	// that test ends.
	trial      chan struct{}
	trialBegan time.Time

	prober
}

// NewHost returns a Host with the given retry window, which is how long failed requests are
// retried. With a window of 0, the Host only tracks health: it never refuses or repeats a request.
//
// The probe function must send a request that a working host answers immediately; see
// [ProbeResult]. The caller must call Close. If probe is nil, the host is always Up, and failures
// of different files alone limit the requests. With neither a window nor a probe, the Host is nil.
func NewHost(window time.Duration, probe func(context.Context) error) *Host {
	if window <= 0 && probe == nil {
		return nil
	}
	return &Host{window: window, files: map[string]*streak{}, prober: prober{probe: probe}}
}

// sharesOutage reports whether the failures of other files apply to a file. That needs evidence
// from a probe or from the file itself, so broken modules never affect a working one. The caller
// holds h.mu.
func (h *Host) sharesOutage(file *streak, now time.Time) bool {
	switch {
	case !h.hostStreak.isFailing():
		return false
	case h.probe == nil:
		return h.onlyKey == ""
	case h.probeErr != nil:
		return true
	}
	return file != nil && file.failures > 1 && now.Sub(file.last) <= freshFor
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
	if h == nil || h.window <= 0 {
		return nil
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	// During a file's Retry-After, only a probe can show that the host has recovered early.
	file := h.files[key]
	isPaused := file != nil && time.Now().Before(file.notBefore) && !h.rateLimited
	if isPaused {
		h.startProbe(time.Now())
	}

	// A retry waits for a running probe, which may show that the whole host is down.
	if isPaused || file != nil && h.hostStreak.isFailing() && h.probeErr == nil {
		h.await(ctx, h.probeDone, trialWait-time.Since(h.lastProbeAt))
	}
	if h.isSilent() || h.sharesOutage(h.files[key], time.Now()) {
		h.await(ctx, h.trial, h.trialWaitTime())
	}

	return h.admit(key)
}

// await waits for a limited time until done is closed, unless it is nil. The caller holds h.mu,
// which is released meanwhile.
func (h *Host) await(ctx context.Context, done <-chan struct{}, limit time.Duration) {
	if done == nil {
		return
	}

	h.mu.Unlock()
	defer h.mu.Lock()
	select {
	case <-done:
	case <-ctx.Done():
	case <-time.After(limit):
	}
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
	case now.Before(h.notBefore(file, now)):
		return h.rejectionError(file, now)
	case h.isSilent() && now.Sub(h.silentSince) >= ConfirmAfter:
		return h.admitSilent(now)
	case h.sharesOutage(file, now):
		if h.isTrialRunning(now) || !h.hostStreak.trials.AllowN(now, 1) && !h.takeSpareTrial(file, now) {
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

// takeSpareTrial occasionally allows an extra trial for a file that has not failed. Some working
// hosts answer every probe with a 5xx. The retries of one broken module would then use up all
// trials, and no other module could show that the host works. The caller holds h.mu.
func (h *Host) takeSpareTrial(file *streak, now time.Time) bool {
	if file != nil || !h.probeGotStatus() || now.Sub(h.hostStreak.spareTrialAt) < freshFor {
		return false
	}
	h.hostStreak.spareTrialAt = now
	return true
}

// StallTimeout returns how long a request for a file should wait for the next byte, up to limit. A
// first attempt waits half as long, since it can be retried. A retry ends early if that leaves time
// for another one within the retry window.
func (h *Host) StallTimeout(key string, limit time.Duration) time.Duration {
	if h == nil || h.window <= 0 {
		return limit
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	now := time.Now()
	if h.fileStreak(key, now) == nil {
		return limit / 2
	}
	if left := h.hostStreak.since.Add(h.window - longestPause).Sub(now); left >= limit/2 {
		return min(left, limit)
	}
	return limit
}

// notBefore returns the earliest time at which the host's Retry-After headers allow a file to be
// requested again. The caller holds h.mu.
func (h *Host) notBefore(file *streak, now time.Time) time.Time {
	t := h.limitedUntil
	if file != nil && file.notBefore.After(t) {
		t = file.notBefore
	}
	if h.sharesOutage(file, now) && h.hostStreak.notBefore.After(t) {
		t = h.hostStreak.notBefore
	}
	return t
}

// failingSince returns when the failures of the host or the file began. It returns the zero time if
// neither is currently known to be failing. The caller holds h.mu.
func (h *Host) failingSince(file *streak, now time.Time) (since time.Time) {
	if h.sharesOutage(file, now) && h.hostStreak.isOngoing(now) {
		since = h.hostStreak.since
	}
	if file.isOngoing(now) && (since.IsZero() || file.since.Before(since)) {
		since = file.since
	}
	return since
}

// rejectionError returns the error for a request that is not sent. The caller holds h.mu.
func (h *Host) rejectionError(file *streak, now time.Time) error {
	err := fmt.Errorf("not contacted now, because its last requests failed (%s): %w", h.cause, artifact.ErrUnavailable)
	if file != nil {
		err = file.lastErr
	}

	isPaused := file != nil && now.Before(file.notBefore)
	passesProbes := h.probeErr == nil && !h.isSilent()
	responds := h.rateLimited || errors.Is(h.hostStreak.lastErr, artifact.ErrMayHaveMoved)
	if responds || isPaused && passesProbes && h.lastProbeAt.After(file.last) {
		err = artifact.MayHaveMoved(err)
	}
	return &Fault{
		Err:       err,
		Since:     h.failingSince(file, now),
		NotBefore: h.notBefore(file, now),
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
