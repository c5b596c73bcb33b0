package retry

import (
	"context"
	"fmt"
	"sync"
	"time"

	"modmirror/mirror/artifact"
)

// An unanswered request does not mean that the host is down: a module proxy can need minutes for a
// new version (go.dev/issue/70042). So the request stays open while we send a probe, a request that
// a live host answers immediately. A host that does not even answer the probe is called silent.
const (
	// probeAfter is how long a host may send nothing before we probe it.
	probeAfter  = 2 * time.Second
	silentAfter = 3 * time.Second // a host is silent if a probe goes unanswered for this long
	// probeEvery is the interval between probes. Earlier probes are not cancelled, so that a slow
	// host still has time to answer them.
	probeEvery   = 5 * time.Second
	probeTimeout = 15 * time.Second

	// silentTrialEvery is how often a real request is let through to a silent host, in case the
	// host works and merely ignores probes.
	silentTrialEvery = 30 * time.Second
)

// silence is the state that a Host uses to distinguish an unresponsive host from a slow response.
// Host.mu guards it.
type silence struct {
	probe func(context.Context) error

	lastDataAt  time.Time // when the host last sent anything
	lastProbeAt time.Time // when the last probe began
	silentSince time.Time // when the host stopped responding, or zero if it is responsive
	// confirmedAt is the last time that an unanswered probe showed the host to be unresponsive.
	confirmedAt time.Time
	// nextTrial is when the next real request may be sent to the silent host.
	nextTrial time.Time

	probes sync.WaitGroup
	// probeCtx is the parent context of all probes. The first probe creates it, and Close cancels
	// it and resets it to nil.
	probeCtx   context.Context
	stopProbes context.CancelFunc
}

func (s *silence) isSilent() bool { return !s.silentSince.IsZero() }

// noteAlive records that data has arrived from the host, which is therefore not silent.
func (s *silence) noteAlive(now time.Time) {
	s.lastDataAt = now
	s.silentSince = time.Time{}
}

// Silent returns the time at which the host stopped answering requests and probes, or the zero time
// if it is responsive. While the host is silent, each call also sends a probe if one is due.
func (h *Host) Silent() time.Time {
	if h == nil {
		return time.Time{}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.isSilent() {
		h.startProbe(time.Now())
	}
	return h.silentSince
}

// admitSilent decides whether to send a request to an unresponsive host. The caller holds h.mu.
func (h *Host) admitSilent(now time.Time) error {
	h.startProbe(now)

	// Occasionally a real request is sent as a trial, to see whether the host has recovered. Its
	// client will probably wait in vain, so keep trials rare while recent probes have gone
	// unanswered. Without a recent probe, allow a trial now: the host may have recovered long ago.
	if now.Before(h.nextTrial) && now.Sub(h.confirmedAt) <= freshFor {
		return h.silenceError(now)
	}
	if h.isTrialRunning(now) {
		return h.silenceError(now)
	}

	h.nextTrial = now.Add(silentTrialEvery)
	h.beginTrial(now)
	return nil
}

// silenceError returns the error for a request to a host that answers neither requests nor probes.
// The caller holds h.mu.
func (h *Host) silenceError(now time.Time) *Fault {
	f := &Fault{counted: true}
	f.Err = fmt.Errorf("no answer to any request for %v: %w",
		now.Sub(h.silentSince).Round(time.Second), artifact.ErrSilent)
	if now.Sub(h.confirmedAt) <= freshFor {
		f.Since = h.silentSince
	}
	return f
}

// startProbe sends a probe in the background, if one is due. The caller holds h.mu.
func (h *Host) startProbe(now time.Time) {
	if h.probe == nil || now.Sub(h.lastProbeAt) < probeEvery {
		return
	}
	h.lastProbeAt = now

	if h.probeCtx == nil {
		h.probeCtx, h.stopProbes = context.WithCancel(context.Background())
	}
	ctx, cancel := context.WithTimeout(h.probeCtx, probeTimeout)

	h.probes.Go(func() {
		defer cancel()
		silenceTimer := time.AfterFunc(silentAfter, func() { h.noteUnanswered(now) })
		err := h.probe(ctx)
		silenceTimer.Stop()

		// Any result but a timeout counts as a response, even a refused connection.
		if ctx.Err() == nil && !isTimeout(err) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.noteAlive(time.Now())
		}
	})
}

// noteUnanswered records that the probe sent at the given time got no response. It marks the host
// as unresponsive, unless other data has arrived from it since then.
func (h *Host) noteUnanswered(sentAt time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.lastDataAt.Before(sentAt) {
		return
	}

	h.confirmedAt = time.Now()
	if !h.isSilent() {
		// The host had sent nothing for probeAfter when the probe started, and the probe has now
		// waited for silentAfter. Count both periods as silence.
		h.silentSince = h.confirmedAt.Add(-probeAfter - silentAfter)
		h.nextTrial = h.confirmedAt.Add(silentTrialEvery)
	}
}

// checkWaiting is called periodically while a request waits for its response. It probes the host if
// needed. It returns an error once the host has answered nothing, not even probes, for as long as
// requests are retried (h.window).
func (h *Host) checkWaiting(began time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	now := time.Now()
	if now.Sub(began) < probeAfter || now.Sub(h.lastDataAt) < probeAfter {
		return nil
	}

	h.startProbe(now)
	if !h.isSilent() {
		return nil
	}

	f := h.silenceError(now)
	if f.Since.IsZero() || now.Sub(f.Since) < h.window {
		return nil
	}
	h.endTrial()
	return f
}

// Close cancels the running probes and waits for them to return. The Host stays usable.
func (h *Host) Close() {
	if h == nil {
		return
	}

	h.mu.Lock()
	if h.probeCtx != nil {
		h.stopProbes()
		h.probeCtx = nil
	}
	// Pretend that a probe was just sent, so that no new one starts while we wait below.
	h.lastProbeAt = time.Now()
	h.mu.Unlock()

	h.probes.Wait()
}
