package fairshare

import (
	"maps"
	"sync"
	"time"
)

// maxAttemptKeys is the number of keys that an [Attempts] remembers.
const maxAttemptKeys = 1 << 14

// Attempts limits guesses by key, such as a client's address. It is safe for concurrent use.
type Attempts struct {
	burst int
	every time.Duration

	mu       sync.Mutex
	refilled map[string]time.Time // guarded by mu; when a key has its whole burst again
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

// evict forgets the keys that have their whole burst, and then random ones. It makes room for
// several keys, because it scans the whole map. The caller holds mu.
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
