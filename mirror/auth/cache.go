package auth

import (
	"crypto/sha256"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxCached = 1 << 17 // maximum number of cached credentials, about 30 MB in total

	// cacheTime is the lifetime of a cache entry. It limits how long a JWT is still accepted after
	// its issuer has withdrawn the signing key.
	cacheTime = 5 * time.Minute

	// sessionCacheTime is the cache lifetime for browser sessions. It is short because creating a
	// session can delete an older session without advancing [Config.Changes], the counter that
	// invalidates this cache. The deleted session then works until its entry expires.
	sessionCacheTime = 500 * time.Millisecond
)

// cacheEntry caches the result of successfully verifying a credential.
type cacheEntry struct {
	reader Reader
	// changes is the value that Config.Changes returned just before the credential was verified.
	// The entry is stale once that value has changed.
	changes     uint64
	until       time.Time    // when the entry expires
	lastUsedDay atomic.Int64 // the day on which the credential was last used; see dayOf
}

// readerCache caches readers by the SHA-256 of the Authorization header.
type readerCache struct {
	mu      sync.RWMutex
	entries map[[sha256.Size]byte]*cacheEntry // guarded by mu
}

func (m *readerCache) get(key [sha256.Size]byte) *cacheEntry {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.entries[key]
}

// put caches a valid credential. A full cache evicts an arbitrary entry.
func (m *readerCache) put(key [sha256.Size]byte, entry *cacheEntry) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.entries == nil {
		m.entries = map[[sha256.Size]byte]*cacheEntry{}
	}
	if len(m.entries) >= maxCached {
		for other := range m.entries {
			delete(m.entries, other)
			break
		}
	}

	m.entries[key] = entry
}
