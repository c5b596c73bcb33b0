package cluster

import (
	"context"
	"io"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// WANLimit is a token bucket that limits background pulls from other zones and from the bucket
// (--wan-limit, --wan-schedule). The rate may change at any time, and waiting pulls read it every
// second.
//
// Urgent transfers, which a client or a commit is waiting for, are never delayed. Instead, their
// bytes are recorded as a debt, which is paid off by slowing down background pulls. Background
// pulls always keep the fraction minBackgroundShare of the rate, so that constant client traffic
// cannot starve them.
type WANLimit struct {
	limit func(now time.Time) int64 // returns the rate in bytes a second, or 0 for no limit

	mu sync.Mutex // guards the fields below
	// tokens is the number of bytes that background pulls may read now. They must wait while it is
	// negative.
	tokens float64
	// debt is the number of bytes that urgent transfers have read in excess of the limit.
	// Background pulls are slowed down until it is paid off.
	debt       float64
	rate       int64     // the limit in bytes per second at the last refill
	refilledAt time.Time // the time of the last refill
}

const (
	wanBurst = 256 << 10 // capacity of the token bucket in bytes
	// maxWANDebt caps [WANLimit.debt], the excess traffic that background pulls must make up for.
	// At a rate of 1 MB/s, for example, the cap is 10 MB.
	maxWANDebt = 10 * time.Second
	// minBackgroundShare is the fraction of the rate that background pulls keep while they are
	// making up for urgent traffic.
	minBackgroundShare = 0.1
	// wanRecheck is how often a waiting pull checks whether the rate has changed.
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
	if !l.refill(now) {
		return 0
	}
	l.tokens -= float64(n)

	// Until the excess from urgent transfers (l.debt) is paid off, the token bucket refills at only
	// the fraction minBackgroundShare of the rate. After that it refills at the full rate.
	missing := max(-l.tokens, 0)
	atReducedRate := min(missing, l.debt*minBackgroundShare/(1-minBackgroundShare))
	seconds := (atReducedRate/minBackgroundShare + missing - atReducedRate) / float64(l.rate)
	return time.Duration(seconds * float64(time.Second))
}

// Note charges n bytes against the limit without blocking. It is used for transfers that a client
// or a commit is waiting for.
func (l *WANLimit) Note(n int) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refill(now) {
		covered := min(max(l.tokens, 0), float64(n))
		l.tokens -= covered
		l.debt += float64(n) - covered
	}
}

// refill adds the tokens that have accrued since the last call, and reports whether a limit is in
// effect. The caller must hold mu.
func (l *WANLimit) refill(now time.Time) bool {
	if !l.refilledAt.IsZero() {
		accrued := float64(l.rate) * max(now.Sub(l.refilledAt), 0).Seconds()
		l.debt = min(l.debt, float64(l.rate)*maxWANDebt.Seconds())
		paid := min(l.debt, accrued*(1-minBackgroundShare))
		l.debt -= paid
		l.tokens = min(l.tokens+accrued-paid, wanBurst)
	}

	l.refilledAt = now
	l.rate = l.limit(now)
	if l.rate == 0 {
		l.tokens = wanBurst
		l.debt = 0
	}
	return l.rate != 0
}

// Wait charges n bytes of a background transfer against the limit. It blocks until the caller may
// read more or ctx is done.
func (l *WANLimit) Wait(ctx context.Context, n int) error {
	for wait := l.take(time.Now(), n); wait > 0; wait = l.take(time.Now(), 0) {
		if !task.Sleep(ctx, min(wait, wanRecheck)) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// isActive reports whether a limit is in effect now.
func (l *WANLimit) isActive() bool { return l.limit(time.Now()) != 0 }

// Body charges a transfer against the limit. If background is not nil, the result implements
// transfer.Slowed, and its reader must call Pace.
func (l *WANLimit) Body(r io.Reader, background *artifact.Background) io.Reader {
	if background == nil {
		return &wanCounter{Reader: r, limit: l}
	}
	return &wanBody{Reader: r, limit: l, background: background}
}

// wanBody rate limits the download of a blob from another zone. It implements transfer.Slowed.
type wanBody struct {
	io.Reader
	limit *WANLimit
	// background signals when a client starts waiting for the blob, which lifts the rate limit.
	background *artifact.Background
}

// Background returns the handle for lifting this transfer's rate limit when a client starts waiting
// for the blob.
func (b *wanBody) Background() *artifact.Background { return b.background }

// Pace counts n bytes that were read, and blocks until more may be read.
func (b *wanBody) Pace(ctx context.Context, n int) error {
	if b.background.IsPromoted() {
		b.limit.Note(n)
		return nil
	}
	return b.background.Throttle(ctx, func(ctx context.Context) error { return b.limit.Wait(ctx, n) })
}

// wanCounter charges a transfer against the WAN limit. It never throttles the transfer, because a
// client or a commit is waiting for it.
type wanCounter struct {
	io.Reader
	limit *WANLimit
}

func (c *wanCounter) Read(b []byte) (int, error) {
	n, err := c.Reader.Read(b)
	c.limit.Note(n)
	return n, err
}
