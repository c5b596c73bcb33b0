package retry

import "time"

// SetIdleInterval limits the probes of a lasting outage for which no client waits. Requests are still
// admitted, so a client notices a recovery at once. Zero, the default, sets no limit.
func (h *Host) SetIdleInterval(every time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.idleInterval = every
}

// IsIdle reports whether the limit of [Host.SetIdleInterval] applies now.
func (h *Host) IsIdle() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.isIdle(time.Now())
}

// isIdle implements IsIdle. The caller holds h.mu.
func (h *Host) isIdle(now time.Time) bool {
	health := h.health(now)
	if h.idleInterval == 0 || health.State < Down || now.Sub(h.awaitedAt) < probeAfter {
		return false
	}

	// A shorter streak would be forgotten between two rare requests, and the outage with it.
	if health.State == Down && h.probeGotStatus() {
		return h.hostStreak.spans(h.window)
	}
	return now.Sub(health.Since) >= h.window
}
