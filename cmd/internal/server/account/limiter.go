package account

import (
	"maps"
	"sync"
	"time"
)

const maxLimited = 1 << 14 // keys that a limiter remembers

// limiter allows each key a burst of attempts, and then one at an interval.
type limiter struct {
	burst int
	every time.Duration

	mu   sync.Mutex
	full map[string]time.Time // guarded by mu; when the whole burst of a key is available again
}

// take reports whether key may make an attempt, and counts it.
func (l *limiter) take(key string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if len(l.full) >= maxLimited {
		maps.DeleteFunc(l.full, func(_ string, full time.Time) bool { return full.Before(now) })
	}
	if l.full == nil || len(l.full) >= maxLimited {
		l.full = map[string]time.Time{}
	}
	wait := max(l.full[key].Sub(now), 0) + l.every
	if wait > time.Duration(l.burst)*l.every {
		return false
	}
	l.full[key] = now.Add(wait)
	return true
}

// refund takes back an attempt that was right.
func (l *limiter) refund(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.full[key] = l.full[key].Add(-l.every)
}
