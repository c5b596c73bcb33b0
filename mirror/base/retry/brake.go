package retry

import (
	"net/http"
	"sync"
	"time"
)

const (
	// shortestBrake is how long a 429 stops prefetch at least.
	shortestBrake = 2 * time.Second
	// drainTime is how long a prefetch may still count against a rate limit after it has ended.
	drainTime = time.Second
	// longestPenalty is the longest Retry-After that a client waits out after prefetch has caused it.
	longestPenalty = time.Minute
)

// Brake makes prefetch yield to clients when a host limits the rate of requests.
//
// Clients share their requests with prefetch, and both count against the same limit. So any 429
// stops prefetch for its Retry-After. If a prefetch was running, that is all that the 429 does:
// the [Host] keeps admitting requests, and the client retries within a second.
//
// The zero value is ready to use, and a nil Brake never stops prefetch.
type Brake struct {
	mu           sync.Mutex // guards all fields
	own, ofPeers activity
	until        time.Time // when prefetch may resume
	// penalty is the Retry-After of the last 429 that met this node's prefetch, and penaltyEnd is its end.
	penalty    time.Duration
	penaltyEnd time.Time
}

// activity counts running fetches.
type activity struct {
	running int
	lastEnd time.Time
}

func (a *activity) isRecent() bool { return a.running > 0 || time.Since(a.lastEnd) < drainTime }

// Begin reports whether a prefetch may start. In any case, the caller must call end afterwards.
func (b *Brake) Begin() (end func(), ok bool) {
	if b == nil {
		return func() {}, true
	}
	return b.begin(&b.own)
}

// IsOn reports whether prefetch is stopped.
func (b *Brake) IsOn() bool {
	if b == nil {
		return false
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().Before(b.until)
}

// NotePrefetch records a prefetch that has just ended.
func (b *Brake) NotePrefetch() {
	end, _ := b.Begin()
	end()
}

// BeginForPeer records a fetch for another node, which may or may not be a prefetch. Such fetches
// excuse only the first 429 responses. The caller must call end afterwards.
func (b *Brake) BeginForPeer() (end func()) {
	if b == nil {
		return func() {}
	}
	end, _ = b.begin(&b.ofPeers)
	return end
}

func (b *Brake) begin(a *activity) (end func(), ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Now().Before(b.until) {
		return func() {}, false
	}

	a.running++
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		a.running--
		a.lastEnd = time.Now()
	}, true
}

// absorb stops prefetch if f is a 429. If prefetch may have caused it, absorb returns the error to
// use in its place. Otherwise it returns nil.
func (b *Brake) absorb(f *Fault) *Fault {
	if b == nil || f.status != http.StatusTooManyRequests {
		return nil
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	now, wait := time.Now(), min(f.RetryIn(), maxRetryAfter)
	if until := now.Add(max(wait, shortestBrake)); until.After(b.until) {
		b.until = until
	}
	if !b.own.isRecent() && !b.ofPeers.isRecent() {
		return nil
	}

	if b.own.isRecent() && wait <= longestPenalty {
		b.penalty, b.penaltyEnd = wait, now.Add(wait)
	}
	return &Fault{Err: f.Err, NotBefore: now.Add(min(wait, drainTime)), counted: true}
}

// Extend returns f with a longer retry window if prefetch has recently caused a 429. Some hosts
// reject all requests until the Retry-After has passed, and a client then has to wait for that.
func (b *Brake) Extend(f *Fault) *Fault {
	b.mu.Lock()
	defer b.mu.Unlock()
	if f.RetryIn() == 0 || time.Now().After(b.penaltyEnd) {
		return f
	}

	extended := *f
	extended.Grace += b.penalty
	return &extended
}
