package cluster

import (
	"context"
	"sync"
	"time"

	"modmirror/mirror/artifact"
)

// WANLimit is a token bucket that limits background pulls from other zones (--wan-limit,
// --wan-schedule). The rate may change at any time, and waiting pulls read it every second.
//
// Urgent transfers, for which a client or a commit waits, are never delayed. Their bytes become a
// debt that slows the background pulls. These keep at least wanFloor of the rate, or constant
// client traffic would stop them permanently.
type WANLimit struct {
	limit func(now time.Time) int64 // returns the rate in bytes a second, or 0 for no limit

	mu     sync.Mutex // guards all below
	tokens float64    // bytes that background pulls may read now; negative: overdrawn
	debt   float64    // urgent bytes not yet charged against the limit
	rate   int64      // the limit at the last call of fill
	filled time.Time  // the time of that call
}

const (
	wanBurst   = 256 << 10        // bytes
	wanDebt    = 10 * time.Second // the debt is capped at the bytes of this duration
	wanFloor   = 0.1              // share of the rate that background pulls keep during a debt
	wanRecheck = time.Second
)

// NewWANLimit returns a limit with a rate that may change over time, in bytes a second; 0: no limit.
func NewWANLimit(limit func(now time.Time) int64) *WANLimit {
	return &WANLimit{limit: limit, tokens: wanBurst}
}

// take counts n background bytes, and returns how long the caller must wait before it reads more.
func (l *WANLimit) take(now time.Time, n int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.fill(now) {
		return 0
	}
	l.tokens -= float64(n)

	// While there is a debt, tokens arrive at only wanFloor of the rate. Afterwards they arrive at
	// the full rate.
	missing := max(-l.tokens, 0)
	slow := min(missing, l.debt*wanFloor/(1-wanFloor)) // tokens that arrive until the debt is paid
	return time.Duration((slow/wanFloor + missing - slow) / float64(l.rate) * float64(time.Second))
}

// Note counts n urgent bytes.
func (l *WANLimit) Note(n int) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fill(now) {
		saved := min(max(l.tokens, 0), float64(n))
		l.tokens -= saved
		l.debt += float64(n) - saved
	}
}

// fill adds the tokens since the last call, and reports whether there is a limit. The caller holds
// mu.
func (l *WANLimit) fill(now time.Time) bool {
	if !l.filled.IsZero() {
		in := float64(l.rate) * max(now.Sub(l.filled), 0).Seconds()
		l.debt = min(l.debt, float64(l.rate)*wanDebt.Seconds())
		paid := min(l.debt, in*(1-wanFloor))
		l.debt -= paid
		l.tokens = min(l.tokens+in-paid, wanBurst)
	}

	l.filled, l.rate = now, l.limit(now)
	if l.rate == 0 {
		l.tokens, l.debt = wanBurst, 0
	}
	return l.rate != 0
}

// Wait counts n background bytes, and blocks until the caller may read more or ctx ends.
func (l *WANLimit) Wait(ctx context.Context, n int) error {
	for wait := l.take(time.Now(), n); wait > 0; wait = l.take(time.Now(), 0) {
		if !artifact.Sleep(ctx, min(wait, wanRecheck)) {
			return context.Cause(ctx)
		}
	}
	return nil
}
