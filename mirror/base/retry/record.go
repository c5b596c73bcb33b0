package retry

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"syscall"
	"time"

	"modmirror/mirror/artifact"
)

// Note records the result of a request for the file identified by key, and returns err. If err is a
// [Fault], the returned error also says when the failures began.
//
// Transient failures are counted in streaks (runs of consecutive failures): one for the file, and
// one for the whole host. [Host.Admit] uses these to decide whether to allow further requests.
func (h *Host) Note(key string, err error) error {
	if h == nil {
		return err
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	f := Of(err)
	if f != nil && !f.counted {
		if absorbed := h.Brake.absorb(f.withErr(err)); absorbed != nil {
			h.noteAlive(time.Now())
			h.endTrial()
			return absorbed
		}

		annotated := h.noteFailure(key, f.withErr(err))
		h.countFailure()
		if h.window <= 0 {
			return err
		}
		return annotated
	}
	if f != nil && f.status == 0 {
		// There is nothing to record. Either Admit rejected the request before it was sent, or Send
		// has already counted this failure.
		return err
	}

	// Any remaining fault comes from another mirror, which reports that its own upstream is
	// failing. Like a success, a "not found" or a refusal, such a report shows that the host itself
	// works.
	if f != nil || !artifact.IsFailure(err) || artifact.IsBadData(err) {
		h.noteAnswer()
		delete(h.files, key)
		return err
	}

	// The request was canceled, or failed in a way that no retry can fix. Only a probe can tell
	// whether the host is at fault, so forget that the request was sent.
	if errors.Is(err, artifact.ErrUnavailable) && !errors.Is(err, context.Canceled) {
		h.countFailure()
	}
	h.hostStreak.retriedAt = time.Time{}
	if file := h.files[key]; file != nil {
		file.retriedAt = time.Time{}
	}
	h.endTrial()
	return err
}

// countFailure starts a probe if several requests in a row have failed. The caller holds h.mu.
func (h *Host) countFailure() {
	h.failures++
	if h.failures >= failingAfter {
		h.startProbe(time.Now())
	}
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

	if h.hostStreak.failures == 0 {
		h.onlyKey = key
	} else if key != h.onlyKey {
		h.onlyKey = ""
	}
	h.hostStreak.add(f, now)

	h.rateLimited = f.status == http.StatusTooManyRequests
	if h.rateLimited && file.notBefore.After(h.limitedUntil) {
		h.limitedUntil = file.notBefore
	}
	if f.status != 0 {
		h.responded = true
		h.noteAlive(now)
	}
	h.cause = causeOf(f)
	h.endTrial()

	f.Since = h.failingSince(file, now)
	seemsDown := h.hostStreak.isFailing() && now.Sub(h.hostStreak.since) >= h.window
	if f.Since.IsZero() && seemsDown {
		f.suspectedSince = h.hostStreak.since
	}

	f.counted = true
	// Clear the status in case f is passed to Note again. A fault that is both counted and has an
	// HTTP status normally comes from another mirror, which is reporting that its own upstream is
	// failing. Note would take such a fault as a sign that the host itself works.
	f.status = 0
	return f
}

// Alive records that part of a response body has arrived. Downloads can saturate the network, so
// that health probes time out. Calling Alive keeps such a busy host from being considered
// unresponsive.
func (h *Host) Alive() {
	if h == nil {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.noteAlive(time.Now())
}

// noteHeader records that response headers have arrived. It resets the host's failure count, so
// that other requests are admitted without waiting for a long download to finish. After one such
// reset, a response must complete before headers can reset the count again. Otherwise a host that
// sends headers but truncates every body would never be marked as failing.
func (h *Host) noteHeader(took time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()

	// A probe that waited for the end of a partition must not make the host seem slow for good.
	h.latency = min(h.latency, max(took, time.Nanosecond))

	if !h.bodyPending {
		h.noteWorking()
	}
	h.bodyPending = true
	h.noteAlive(time.Now())
	h.endTrial()
}

// noteAnswer records a complete response, which resets the host's failure count. The caller holds
// h.mu.
func (h *Host) noteAnswer() {
	h.noteWorking()
	h.bodyPending = false
	h.noteAlive(time.Now())
	h.endTrial()
}

// noteWorking forgets the host's failures. The caller holds h.mu.
func (h *Host) noteWorking() {
	h.hostStreak, h.failures, h.probeErr = streak{}, 0, nil
	h.responded = true
}

// causeOf returns a short description of a failure that reveals neither a module nor an address.
func causeOf(f *Fault) string {
	if errno, ok := errors.AsType[syscall.Errno](f); ok {
		return errno.Error()
	}

	switch {
	case f.status != 0:
		return fmt.Sprintf("%d %s", f.status, http.StatusText(f.status))
	case errors.As(f, new(*net.DNSError)):
		return "its name does not resolve"
	case isTimeout(f):
		return "no response in time"
	}
	return "no complete response"
}

func isTimeout(err error) bool {
	var t interface{ Timeout() bool }
	return errors.Is(err, context.DeadlineExceeded) || errors.As(err, &t) && t.Timeout()
}
