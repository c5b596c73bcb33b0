package mirror

import (
	"cmp"
	"sync"
	"time"
)

// blockage tracks how long a node has been unable to commit new versions, for lack of a quorum or of
// disk space. Lists omit such versions only after the retry window.
type blockage struct {
	config *Config

	mu          sync.Mutex // guards the fields below
	first, last time.Time  // when the current blockage was first and last observed
}

// since returns when the blockage began, or the zero time if there is none.
func (b *blockage) since() time.Time {
	const forgetAfter = 10 * time.Minute // without an observation, the blockage may have ended
	lost := b.config.QuorumLost()
	err := cmp.Or(b.config.Starved(), b.config.CheckSpace(0))
	now := time.Now()

	b.mu.Lock()
	defer b.mu.Unlock()
	if !lost.IsZero() || err == nil {
		b.last = time.Time{}
		return lost
	}

	if now.Sub(b.last) > forgetAfter {
		b.first = now
	}
	b.last = now
	return b.first
}

// isLasting reports whether there is a blockage that has outlasted the retry window.
func (b *blockage) isLasting() bool {
	since := b.since()
	return !since.IsZero() && time.Since(since) >= b.config.Retry.Window
}
