package replicate

import (
	"math/rand/v2"
	"sync"
	"time"
)

// broadcast wakes all goroutines that wait for the next event. The zero value is ready to use.
type broadcast struct {
	mu sync.Mutex
	ch chan struct{} // nil if there are no waiters; guarded by mu
}

// wait returns a channel that is closed by the next call to wake.
func (b *broadcast) wait() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

func (b *broadcast) wake() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// backoff returns a jittered delay that grows exponentially with the number of attempts.
func backoff(try int) time.Duration {
	const (
		initialDelay = 50 * time.Millisecond
		maxDelay     = 2 * time.Second
		maxDoublings = 10 // keeps the shift from overflowing
	)
	delay := min(initialDelay<<min(try, maxDoublings), maxDelay)
	return delay/2 + rand.N(delay/2)
}
