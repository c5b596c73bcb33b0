package auth

import (
	"crypto/sha256"
	"sync"
	"time"
)

const (
	maxKnown  = 1 << 17         // cached credentials; about 30 MB at this limit
	cacheTime = 5 * time.Minute // the lifetime of a cache entry, because issuers rotate their keys

	// sessionCacheTime is short, because a new session can displace an old one without a change of
	// [Config.Changes].
	sessionCacheTime = 500 * time.Millisecond
)

// known is a credential that was valid when its verifier was asked.
type known struct {
	reader  Reader
	changes uint64    // Config.Changes before the verifier was asked
	until   time.Time // the verifier is asked again from then on
	day     dayMark   // the day of the last noted use
}

// memory caches readers by the SHA-256 of the Authorization header.
type memory struct {
	mu    sync.RWMutex
	known map[[sha256.Size]byte]*known // guarded by mu
}

func (m *memory) get(key [sha256.Size]byte) *known {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.known[key]
}

// put caches a valid credential. A full cache evicts an arbitrary entry.
func (m *memory) put(key [sha256.Size]byte, k *known) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.known == nil {
		m.known = map[[sha256.Size]byte]*known{}
	}
	if len(m.known) >= maxKnown {
		for other := range m.known {
			delete(m.known, other)
			break
		}
	}
	m.known[key] = k
}
