package fairshare

import (
	"maps"
	"sync"
	"time"
)

// maxAttemptKeys is the number of keys that an [Attempts] remembers.
const maxAttemptKeys = 1 << 14

// Attempts rate-limits attempts to guess a secret. It keeps a token bucket for each key, such as a
// client's address. It is safe for concurrent use.
type Attempts struct {
	burst int
	every time.Duration

	mu sync.Mutex
	// refilled maps each key to the time when its token bucket will be full again. Guarded by mu.
	refilled map[string]time.Time
}

// NewAttempts allows each key a burst of attempts, and then one in every interval.
func NewAttempts(burst int, every time.Duration) *Attempts {
	return &Attempts{burst: burst, every: every, refilled: map[string]time.Time{}}
}

// Take counts an attempt. If key has none left, it returns false and the time until the next one.
func (a *Attempts) Take(key string, now time.Time) (wait time.Duration, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()

	refilled, known := a.refilled[key]
	if !known && len(a.refilled) >= maxAttemptKeys {
		a.evict(now)
	}

	debt := max(refilled.Sub(now), 0) + a.every
	if allowed := time.Duration(a.burst) * a.every; debt > allowed {
		return debt - allowed, false
	}

	a.refilled[key] = now.Add(debt)
	return 0, true
}

// Refund returns one attempt to key, after a guess has turned out to be right.
func (a *Attempts) Refund(key string) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if refilled, known := a.refilled[key]; known {
		a.refilled[key] = refilled.Add(-a.every)
	}
}

// evict removes the keys whose bucket is full again, and then random keys if needed. Scanning the
// map is expensive, so it makes room for several new keys at once. The caller holds mu.
func (a *Attempts) evict(now time.Time) {
	const room = 64

	maps.DeleteFunc(a.refilled, func(_ string, refilled time.Time) bool { return !refilled.After(now) })
	for key := range a.refilled {
		if len(a.refilled) <= maxAttemptKeys-room {
			return
		}
		delete(a.refilled, key)
	}
}
