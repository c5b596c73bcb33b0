package retry

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
)

// Requests alone never show that a host is down. A failed one may concern a broken module, and a
// module proxy can need minutes for a new version (go.dev/issue/70042). So slow and failed requests
// only cause a probe: a request that names no module, and that a working host answers immediately.
// The probe decides the host's [Health]. It is sent after failingAfter failures in a row, or after
// probeAfter without a response. Other nodes and edges learn of an outage within seconds.
const (
	// probeAfter is how long a host may send nothing before we probe it.
	probeAfter = time.Second
	// silentAfter is how long a probe may go unanswered, unless the host is known to be slower.
	silentAfter = 4 * time.Second
	// probeEvery is the interval between probes. Earlier probes are not cancelled, so that a slow
	// host still has time to answer them.
	probeEvery   = 5 * time.Second
	probeTimeout = 15 * time.Second

	// silentTrialEvery is how often a real request is let through to a silent host, in case the
	// host works and merely ignores probes.
	silentTrialEvery = 30 * time.Second
)

// ConfirmAfter is how long a host must have been unresponsive before that may change what a client
// builds. Until then, the host may only have become slow.
const ConfirmAfter = 8 * time.Second

// SlowAfter is the time for a probe from which a host counts as slow.
const SlowAfter = 1500 * time.Millisecond

// State classifies the health of a host. Greater values are worse.
type State int

// The states of a host.
const (
	Up      State = iota // the host works, although it may be slow or fail for some modules
	Suspect              // a probe has failed, but requests have not confirmed an outage
	Down                 // several requests in a row have failed, and so has a probe
	Silent               // the host answers neither requests nor probes
)

// Health is what a node knows about a host. The zero value describes a working host.
type Health struct {
	State   State
	Since   time.Time     // when the problem began; zero if the host is Up
	Cause   error         // names no module; nil if the host is Up
	Latency time.Duration // how long the last successful probe took
	// Responded is true if the host has ever responded to a request or a probe.
	Responded bool
	// Pause is how much longer a 429 with Retry-After stops all requests.
	Pause time.Duration
	// Idle is true while background requests should be rare; see [Host.SetIdleInterval].
	Idle bool
}

// IsSlow reports whether the last probe has failed or was late, short of an outage.
func (h Health) IsSlow() bool { return h.State == Suspect || h.State == Up && h.Latency >= SlowAfter }

// Err returns an error that matches [artifact.ErrUnavailable] if the host is Down or Silent.
func (h Health) Err() error {
	if h.State < Down {
		return nil
	}

	symptom := "no response"
	if h.State == Down { // the host may respond, but only with errors
		symptom = "requests have failed"
	}
	return fmt.Errorf("%s since %s: %v: %w", symptom, h.Since.UTC().Format(time.RFC3339), h.Cause, artifact.ErrUnavailable)
}

// MayWork reports whether the host is Up, or fails in a way that shows no outage, as a refusal does.
func (h Health) MayWork() bool { return h.State == Up || errors.Is(h.Cause, artifact.ErrMayHaveMoved) }

// IsConfirmed reports whether the host is Down, or has been Silent for [ConfirmAfter].
func (h Health) IsConfirmed() bool {
	return h.State == Down || h.State == Silent && time.Since(h.Since) >= ConfirmAfter
}

// And returns the health of a source that needs both hosts.
func (h Health) And(other Health) Health {
	latency, responded := max(h.Latency, other.Latency), h.Responded || other.Responded
	pause := max(h.Pause, other.Pause)
	if other.State > h.State {
		h = other
	}
	h.Latency, h.Responded, h.Pause = latency, responded, pause
	return h
}

// ProbeResult turns the result of an HTTP request into that of a probe, and closes the body. Any
// status counts as success, except those that [MarkStatus] considers transient.
func ProbeResult(resp *http.Response, err error) error {
	if isTLSResponse(err) || isBadCertificate(err) { // the host responds, and may work for other clients
		return artifact.MayHaveMoved(err)
	}
	if err != nil {
		return err
	}
	resp.Body.Close()

	err = fmt.Errorf("%d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	if f := Of(MarkStatus(err, resp.StatusCode, nil)); f != nil {
		return f
	}
	return nil
}

// prober holds a Host's probes and their results. Host.mu guards it.
type prober struct {
	probe func(context.Context) error

	responded   bool          // see [Health.Responded]
	lastDataAt  time.Time     // when the host last sent anything
	lastProbeAt time.Time     // when the last probe began
	latency     time.Duration // how long the last successful probe took

	idleInterval time.Duration // see [Host.SetIdleInterval]
	awaitedAt    time.Time     // when a client last waited for the host

	// probeErr is why the last probe failed. It is nil if a probe or request has succeeded since.
	probeErr      error
	probeErrSince time.Time // when probes began to fail

	silentSince    time.Time // when the host stopped responding, or zero if it is responsive
	silenceEndedAt time.Time // when the host last responded again
	// confirmedAt is the last time that an unanswered probe showed the host to be unresponsive.
	confirmedAt time.Time
	// nextTrial is when the next real request may be sent to the silent host.
	nextTrial time.Time

	probeDone chan struct{} // closed when the last probe has ended; nil before the first
	probes    sync.WaitGroup
	// probeCtx is the parent context of all probes. The first probe creates it, and Close cancels
	// it and resets it to nil.
	probeCtx   context.Context
	stopProbes context.CancelFunc
}

func (p *prober) isSilent() bool { return !p.silentSince.IsZero() }

// probeGotStatus reports whether the last probe failed with an HTTP status.
func (p *prober) probeGotStatus() bool {
	f := Of(p.probeErr)
	return f != nil && f.status != 0
}

// noteAlive records that data has arrived from the host, which is therefore not silent.
func (p *prober) noteAlive(now time.Time) {
	p.lastDataAt = now
	if p.isSilent() {
		p.silenceEndedAt = time.Now()
	}
	p.silentSince = time.Time{}
}

var errNoResponse = errors.New("requests time out")

// Health returns the host's state without blocking. waited is how long the caller has been waiting
// for the host, possibly through another node, or 0. If that is long, or if the host is failing,
// Health also starts a probe when one is due.
func (h *Host) Health(waited time.Duration) Health {
	if h == nil {
		return Health{}
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	now := time.Now()
	if waited > 0 {
		h.awaitedAt = now
	}

	health := h.health(now)
	unexplained := h.failures >= failingAfter && h.lastProbeAt.Before(h.hostStreak.last)
	if health.State >= Down || unexplained || h.isOverdue(waited, now) {
		h.startProbe(now)
	}

	health.Responded, health.Idle = h.responded, h.isIdle(now)
	health.Pause = max(h.limitedUntil.Sub(now), 0)
	return health
}

// WaitSinceOutage returns how long a request has waited since the host was last silent. Only that
// part of the wait can be due to the request itself.
func (h *Host) WaitSinceOutage(began time.Time) time.Duration {
	if h == nil {
		return time.Since(began)
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.isSilent() {
		return 0
	}
	return min(time.Since(began), time.Since(h.silenceEndedAt))
}

// Recheck probes a host that is slow, or that has done nothing but fail, if a probe is due. Its
// state then stays current without requests. Recheck does not block.
func (h *Host) Recheck() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.latency >= SlowAfter || h.hasOnlyFailed() {
		h.startProbe(time.Now())
	}
}

// hasOnlyFailed reports whether all requests so far have failed without a response. The caller holds
// h.mu.
func (h *Host) hasOnlyFailed() bool { return h.failures > 0 && !h.responded }

// health returns the host's state. The caller holds h.mu.
func (h *Host) health(now time.Time) Health {
	health := Health{Since: h.probeErrSince, Cause: h.probeErr, Latency: h.latency}

	// Some working hosts answer every probe with a 5xx. So a status counts only as long as the
	// failures of requests are remembered. Otherwise a node that gets no requests would never see
	// such a host recover.
	outdated := h.probeGotStatus() && h.hostStreak.isExpired(now, h.window)

	switch {
	case h.isSilent():
		health.State, health.Since, health.Cause = Silent, h.silentSince, errNoResponse
	case h.probeErr != nil && (h.failures >= failingAfter || h.hasOnlyFailed()) && !outdated:
		health.State = Down
	case h.probeErr != nil && now.Sub(h.lastProbeAt) <= freshFor:
		health.State = Suspect
	default:
		return Health{Latency: h.latency}
	}
	return health
}

// isOverdue reports whether a caller has waited long enough to justify a probe.
func (p *prober) isOverdue(waited time.Duration, now time.Time) bool {
	return waited >= probeAfter && now.Sub(p.lastDataAt) >= probeAfter
}

// admitSilent decides whether to send a request to an unresponsive host. The caller holds h.mu.
func (h *Host) admitSilent(now time.Time) error {
	h.awaitedAt = now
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
	f.Err = fmt.Errorf("no response to any request for %v: %w",
		now.Sub(h.silentSince).Round(time.Second), artifact.ErrSilent)
	if now.Sub(h.confirmedAt) <= freshFor {
		f.Since = h.silentSince
	}
	return f
}

// startProbe sends a probe in the background, if one is due. The caller holds h.mu.
func (h *Host) startProbe(now time.Time) {
	pause := now.Sub(h.lastProbeAt)
	if h.probe == nil || pause < probeEvery || pause < h.idleInterval && h.isIdle(now) {
		return
	}
	h.lastProbeAt = now

	if h.probeCtx == nil {
		h.probeCtx, h.stopProbes = context.WithCancel(context.Background())
	}
	ctx, cancel := context.WithTimeout(h.probeCtx, probeTimeout)
	patience := max(silentAfter, min(2*h.latency, freshFor))
	wasSilent := h.isSilent()
	done := make(chan struct{})
	h.probeDone = done

	h.probes.Go(func() {
		defer close(done)
		defer cancel()
		silenceTimer := time.AfterFunc(patience, func() { h.noteUnanswered(now) })
		err := h.probe(egress.WithNewConnection(ctx)) // a firewall may have forgotten the open ones
		silenceTimer.Stop()

		// Any result but a timeout counts as a response, even a refused connection.
		if ctx.Err() == nil && !isTimeout(err) {
			h.noteProbe(now, wasSilent, err)
		}
	})
}

// noteProbe records the result of the probe that was sent at the given time. wasSilent is true if
// the host was unresponsive at that time.
func (h *Host) noteProbe(sentAt time.Time, wasSilent bool, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	now := time.Now()
	switch {
	case err == nil:
		took := now.Sub(sentAt)
		if wasSilent { // the probe may have waited for the end of a partition
			took = max(min(took, h.latency), time.Nanosecond)
		}
		h.latency, h.responded = took, true

		if h.probeErr != nil { // the outage is over
			h.noteWorking()
			h.endLongPauses(now)
		}
	case h.probeErr == nil:
		h.probeErrSince = sentAt
		// If the last probe succeeded, earlier failures were those of single modules. They must
		// not shorten the retry window of the outage that begins now.
		if earliest := sentAt.Add(-probeEvery); h.latency > 0 && h.hostStreak.since.Before(earliest) {
			h.hostStreak.since = earliest
		}
	}

	h.probeErr = err
	h.noteAlive(now)
}

// endLongPauses admits the files whose Retry-After no client could wait out, unless it is a rate
// limit. The caller holds h.mu.
func (h *Host) endLongPauses(now time.Time) {
	for key, file := range h.files {
		if !h.rateLimited && file.notBefore.Sub(now) >= h.window {
			delete(h.files, key)
		}
	}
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
		// The host had already sent nothing for probeAfter when the probe started.
		h.silentSince = sentAt.Add(-probeAfter)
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
	if !h.isOverdue(now.Sub(began), now) {
		return nil
	}

	h.startProbe(now)
	if !h.isSilent() || h.window <= 0 {
		return nil
	}

	f := h.silenceError(now)
	if f.Since.IsZero() || now.Sub(f.Since) < h.window {
		return nil
	}
	h.endTrial()
	return f
}

// lostOnlyConnection reports whether err is due to a dead connection, while the host responds on
// others. Data within [ConfirmAfter] shows that, because a dead connection has been silent longer.
func (h *Host) lostOnlyConnection(err error) bool {
	if f := Of(err); f == nil || f.status != 0 || !egress.IsDeadConnection(err) {
		return false
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	return h.probeErr == nil && !h.isSilent() && time.Since(h.lastDataAt) < ConfirmAfter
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
