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
	burst    int
	interval time.Duration

	mu sync.Mutex
	// fullAt maps each key to the time when its token bucket will be full again. Guarded by mu.
	fullAt map[string]time.Time
}

// NewAttempts returns a limiter that allows each key up to burst attempts at once, and one more per
// interval after that.
func NewAttempts(burst int, interval time.Duration) *Attempts {
	return &Attempts{burst: burst, interval: interval, fullAt: map[string]time.Time{}}
}

// Take uses up one attempt for key. If none is left, it returns false and how long the client must
// wait before trying again.
func (a *Attempts) Take(key string, now time.Time) (wait time.Duration, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()

	fullAt, known := a.fullAt[key]
	if !known && len(a.fullAt) >= maxAttemptKeys {
		a.evict(now)
	}

	// Each attempt adds one interval to the time that the bucket needs to refill. The bucket is
	// empty when that time reaches burst intervals.
	refillTime := max(fullAt.Sub(now), 0) + a.interval
	if allowed := time.Duration(a.burst) * a.interval; refillTime > allowed {
		return refillTime - allowed, false
	}

	a.fullAt[key] = now.Add(refillTime)
	return 0, true
}

// Refund gives back the attempt that [Attempts.Take] used up for key. Call it if the client sent
// the correct secret, so that only wrong guesses count.
func (a *Attempts) Refund(key string) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if fullAt, known := a.fullAt[key]; known {
		a.fullAt[key] = fullAt.Add(-a.interval)
	}
}

// evict removes the keys whose bucket is full again, and then random keys if needed. Scanning the
// map is expensive, so it makes room for several new keys at once. The caller holds mu.
func (a *Attempts) evict(now time.Time) {
	const minFreeKeys = 64

	maps.DeleteFunc(a.fullAt, func(_ string, fullAt time.Time) bool { return !fullAt.After(now) })
	for key := range a.fullAt {
		if len(a.fullAt) <= maxAttemptKeys-minFreeKeys {
			return
		}
		delete(a.fullAt, key)
	}
}
