package health

import (
	"context"
	"time"

	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
)

// Patience says how long a client waits for a source, which depends on the harm of the alternative.
type Patience int

const (
	// Briefly waits for [Config.StaleWait], and not at all for a source that is known to be
	// silent.
	Briefly Patience = iota
	// WhileUp also waits for a slow source, because a stored answer may lack a new version.
	WhileUp
	// UntilConfirmed waits until a problem has lasted for [retry.ConfirmAfter], because the
	// alternative is to hide versions.
	UntilConfirmed
	// WholeWindow waits until a problem has lasted for the retry window, because the last response
	// may select an older version, or deny a new one.
	WholeWindow
	// UntilDown is like WholeWindow, but a slow or refusing source does not count as a problem. A
	// request to git is awaited to its end, because the host's health may rest on other repositories.
	UntilDown
	// ToTheEnd never gives up, because there is no stored answer.
	ToTheEnd
)

// Poll is how often a waiting client checks the health of its source.
const Poll = 100 * time.Millisecond

// WithPatience returns a context that ends with a [flight.WaitError] when a client that has been
// waiting since start should stop waiting for the source of a module.
func (m *Monitor) WithPatience(ctx context.Context, path string, start time.Time,
	p Patience) (context.Context, context.CancelFunc) {
	waitCtx, cancel := context.WithCancelCause(ctx)

	var check func()
	check = func() {
		if waitCtx.Err() != nil {
			return
		}
		if waited := time.Since(start); m.keepsWaiting(ctx, path, waited, p) {
			time.AfterFunc(Poll, check)
		} else {
			cancel(&flight.WaitError{Wait: waited.Round(Poll)})
		}
	}

	first := time.AfterFunc(time.Until(start.Add(Poll)), check)
	return waitCtx, func() {
		first.Stop()
		cancel(nil)
	}
}

// keepsWaiting makes the decision for [Monitor.WithPatience]. It records a stall if a source that
// is up takes too long.
func (m *Monitor) keepsWaiting(ctx context.Context, path string, waited time.Duration, p Patience) bool {
	health := m.config.Source(path, waited)
	if p == ToTheEnd || waited < m.config.StaleWait && health.State != retry.Silent {
		return true
	}

	// A git host needs up to six round trips for a list. A caller with an earlier deadline needs
	// its remaining time to use the stored answer.
	limit := 4*m.config.StaleWait + 6*health.Latency
	if left, ok := stall.TimeLeft(ctx); p == Briefly || ok && left < limit {
		return false
	}

	limit += m.config.ExtraWait

	// A stall may be that of another module, so a slow source still gets time for its round trips.
	needsTime := health.State == retry.Up && waited < m.config.StaleWait+6*health.Latency
	if needsTime {
		return true
	}
	if p == UntilDown && (health.MayWork() || m.config.Private.IsFromGit(path)) {
		return true
	}

	problemSince := m.symptomOf(path).stalledAt
	if health.State != retry.Up {
		problemSince = health.Since
	}
	if problemSince.IsZero() {
		if waited < limit {
			return true
		}
		m.NoteStall(ctx, path)
		problemSince = time.Now()
	}

	if p >= WholeWindow {
		return time.Since(problemSince) < m.config.Retry.Window
	}
	return p == UntilConfirmed && time.Since(problemSince) < retry.ConfirmAfter
}
