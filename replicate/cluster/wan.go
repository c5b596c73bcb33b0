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
// Urgent transfers, which a client or a commit is waiting for, are never delayed. Instead, their
// bytes are recorded as a debt, which is paid off by slowing down background pulls. Background
// pulls always keep the fraction wanFloor of the rate, so that constant client traffic cannot
// starve them.
type WANLimit struct {
	limit func(now time.Time) int64 // returns the rate in bytes a second, or 0 for no limit

	mu sync.Mutex // guards the fields below
	// tokens is the number of bytes that background pulls may read now. They must wait while it is
	// negative.
	tokens float64
	// debt is the number of bytes that urgent transfers have read in excess of the limit.
	// Background pulls are slowed down until it is paid off.
	debt   float64
	rate   int64     // the limit in bytes per second at the last refill
	filled time.Time // the time of the last refill
}

const (
	wanBurst = 256 << 10 // capacity of the token bucket in bytes
	// wanDebt caps how much urgent traffic background pulls must make up for, expressed as transfer
	// time at the full rate.
	wanDebt = 10 * time.Second
	// wanFloor is the fraction of the rate that background pulls keep while they are making up for
	// urgent traffic.
	wanFloor   = 0.1
	wanRecheck = time.Second
)

// NewWANLimit returns a rate limiter. The function supplies the rate at a given time in bytes per
// second, or 0 for no limit.
func NewWANLimit(limit func(now time.Time) int64) *WANLimit {
	return &WANLimit{limit: limit, tokens: wanBurst}
}

// take charges n bytes of a background transfer against the limit, and returns how long the caller
// must wait before reading more.
func (l *WANLimit) take(now time.Time, n int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.fill(now) {
		return 0
	}
	l.tokens -= float64(n)

	// Until the excess from urgent transfers (l.debt) is paid off, the token bucket refills at only
	// the fraction wanFloor of the rate. After that it refills at the full rate.
	missing := max(-l.tokens, 0)
	slow := min(missing, l.debt*wanFloor/(1-wanFloor)) // tokens added at the reduced rate
	return time.Duration((slow/wanFloor + missing - slow) / float64(l.rate) * float64(time.Second))
}

// Note charges n bytes against the limit without blocking. It is used for transfers that a client
// or a commit is waiting for.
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

// fill adds the tokens that have accrued since the last call, and reports whether a limit is in
// effect. The caller must hold mu.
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

// Wait charges n bytes of a background transfer against the limit. It blocks until the caller may
// read more or ctx is done.
func (l *WANLimit) Wait(ctx context.Context, n int) error {
	for wait := l.take(time.Now(), n); wait > 0; wait = l.take(time.Now(), 0) {
		if !artifact.Sleep(ctx, min(wait, wanRecheck)) {
			return context.Cause(ctx)
		}
	}
	return nil
}
