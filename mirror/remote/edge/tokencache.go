package edge

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/base/task"
)

const (
	maxCachedCredentials = 50_000
	tokenFileFormat      = 1

	// minOfflineTTL is the minimum time for which tokens stay valid after a poll. It is long enough
	// for two more polls.
	minOfflineTTL = 20 * time.Second
	// jwtCacheTTL is how long the centre's verdict on a JWT is cached while the centre is
	// reachable. It matches the lifetime of the centre's own cache.
	jwtCacheTTL = 5 * time.Minute
)

// tokenCache remembers the credentials that the centre has accepted, so that clients can still log
// in while the centre is unreachable. After each successful poll of the centre, they stay valid for
// offlineTTL. After a revocation at the centre, the edge must revalidate all of them before it
// extends their validity; see [Client.confirmTokens].
type tokenCache struct {
	path       string
	offlineTTL time.Duration // how long credentials stay valid after a successful poll
	loadedAt   time.Time
	log        *slog.Logger
	dirty      task.Signal // wakes keepSaved

	// These fields are atomic because every client request reads them.
	epoch      atomic.Uint64 // incremented when a credential is revoked or its rights change
	validUntil atomic.Int64  // when all cached tokens expire, in Unix nanoseconds
	revoked    atomic.Bool   // the centre has rejected the edge's own token; see suspend

	mu   sync.Mutex
	file tokenFile // guarded by mu
	// mark is the audit log position that the centre reported in the last poll. Responses from an
	// earlier position are not cached, because they may predate a revocation. Guarded by mu.
	mark Mark
	// checkedMark is the centre's audit log position when all cached tokens were last revalidated.
	// Once the log moves on, a token may have been revoked, so they are revalidated again. Guarded
	// by mu.
	checkedMark Mark
	checkedAt   time.Time // guarded by mu
}

// cachedCredential is a credential that the centre has accepted.
type cachedCredential struct {
	Reader
	Prefix string `json:"prefix,omitempty"` // see [Credential]; empty for a JWT

	Asked time.Time `json:"asked"` // when the centre first verified the credential
	used  bool      // whether a client has presented the credential since it was last checked
}

func (t *cachedCredential) isJWT() bool { return t.Prefix == "" }

func (m *tokenCache) isExpired(now time.Time) bool { return now.UnixNano() >= m.validUntil.Load() }

// changes returns a value that changes whenever a credential is revoked or loses a permission. Once
// the cached tokens have expired, it also changes every second, so that callers cannot cache a
// result for longer than that.
func (m *tokenCache) changes() uint64 {
	if now := time.Now(); m.isExpired(now) {
		// Pack the epoch and the current second. The top bit keeps the result distinct from any
		// plain epoch.
		const expiredBit = 1 << 63
		return expiredBit | m.epoch.Load()<<32 | uint64(uint32(now.Unix()))
	}
	return m.epoch.Load()
}

func (m *tokenCache) identity() identity {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.file.identity
}

// lookUp finds a cached credential by its hash, marks it as used, and returns its reader.
func (m *tokenCache) lookUp(hash string) (_ Reader, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	t := m.file.Tokens[hash]
	if t == nil || m.isExpired(time.Now()) {
		return Reader{}, false
	}
	t.used = true
	return t.Reader, true
}

// put caches reader as the centre's verdict on cred. nodeMark is the audit log position of the
// centre's node that gave the verdict. If it is earlier than the position in the last poll, or from
// another cluster, that node may have missed a revocation. put then caches nothing and returns
// false.
func (m *tokenCache) put(nodeMark Mark, cred Credential, reader Reader) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	if nodeMark.Cluster != m.mark.Cluster || nodeMark.Before(m.mark) {
		return false
	}
	if reader.Name == "" { // the credential is not valid
		m.forget(cred.Hash)
		return true
	}

	if len(m.file.Tokens) >= maxCachedCredentials {
		m.evictOne()
	}
	m.file.Tokens[cred.Hash] = &cachedCredential{Reader: reader, Prefix: cred.Prefix, Asked: time.Now()}
	m.dirty.Notify()
	return true
}

// evictOne evicts one credential from a small sample: a JWT if there is one, otherwise the oldest
// token. The caller must hold mu.
func (m *tokenCache) evictOne() {
	const sampleSize = 32

	var victim string
	sampled := 0
	for hash, t := range m.file.Tokens {
		if worst := m.file.Tokens[victim]; worst == nil || t.isJWT() || t.Asked.Before(worst.Asked) {
			victim = hash
		}

		sampled++
		if t.isJWT() || sampled == sampleSize {
			break
		}
	}
	m.forget(victim)
}

// forget removes a credential. It increments the counter behind [tokenCache.changes], so that any
// authentication results cached elsewhere are dropped too. The caller must hold mu.
func (m *tokenCache) forget(hash string) {
	if m.file.Tokens[hash] != nil {
		delete(m.file.Tokens, hash)
		m.epoch.Add(1)
		m.dirty.Notify()
	}
}

// requireRecheck makes the next poll revalidate all cached tokens. While the link was down, the centre
// may have been rolled back, and have reached the same audit log position by other revocations.
func (m *tokenCache) requireRecheck() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.checkedAt = time.Time{}
}

// beginRecheck records the centre's audit log position. If that has changed or recheckEvery has
// passed, it returns all cached tokens so that the centre can check them again. The centre needs a
// whole JWT to check it, and the cache has only the hash, so old JWTs are evicted instead.
func (m *tokenCache) beginRecheck(mark Mark) (list []Credential, recheck bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.mark = mark
	if mark == m.checkedMark && time.Since(m.checkedAt) < recheckEvery {
		return nil, false
	}

	for hash, t := range m.file.Tokens {
		if !t.isJWT() {
			list = append(list, Credential{Prefix: t.Prefix, Hash: hash, Used: t.used})
			t.used = false
		} else if time.Since(t.Asked) >= jwtCacheTTL || mark.Cluster != m.checkedMark.Cluster {
			m.forget(hash)
		}
	}
	return list, true
}

// recentlyUsed returns the tokens that clients have presented since the last recheck.
func (m *tokenCache) recentlyUsed() (list []Credential) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for hash, t := range m.file.Tokens {
		if t.used && !t.isJWT() {
			list = append(list, Credential{Prefix: t.Prefix, Hash: hash, Used: true})
		}
	}
	return list
}

// applyRecheck updates or evicts cached tokens after the centre has verified them again. readers[i]
// is the centre's answer for list[i].
func (m *tokenCache) applyRecheck(list []Credential, readers []Reader) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for i, r := range readers {
		t := m.file.Tokens[list[i].Hash]
		if t == nil { // evicted during the recheck
			continue
		}

		switch {
		case r.Name == "": // no longer valid
			m.forget(list[i].Hash)
		case r.Name != t.Name || !slices.Equal(r.Read, t.Read) || !r.Expires.Equal(t.Expires):
			t.Reader = r
			m.epoch.Add(1)
			m.dirty.Notify()
		}
	}
}

// confirm records that all cached tokens are valid as of now. key is the centre's verifier key.
// rechecked is true if the centre has just verified each token again. The confirmation time is
// normally saved to disk only in that case, so after a crash the tokens may expire up to
// recheckEvery early.
func (m *tokenCache) confirm(news News, key string, rechecked bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	now := time.Now()
	if rechecked {
		m.checkedMark, m.checkedAt = news.Mark, now
	}

	rightsChanged := m.file.Revoked || m.file.Name != news.Name || !slices.Equal(m.file.Read, news.Read)
	if rechecked || rightsChanged || m.file.Key != key {
		m.dirty.Notify()
	}
	if news.Issuers != nil {
		m.setIssuers(*news.Issuers)
	}

	m.file.Key = key
	m.file.identity = identity{Name: news.Name, Read: news.Read, Confirmed: now}
	m.validUntil.Store(now.Add(m.offlineTTL).UnixNano())
	m.revoked.Store(false)
}

// suspend disables all credentials until confirm is next called. It is used when the centre rejects
// the edge's own token. Such a rejection is unsigned and could be forged, so the cache is kept.
func (m *tokenCache) suspend() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.revoked.Swap(true) {
		m.file.Revoked = true
		m.epoch.Add(1)
		m.dirty.Notify()
	}
}

func (m *tokenCache) issuers() Issuers {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.file.Issuers
}

// setIssuers replaces the issuers, and forgets all JWTs that were accepted under the old ones. The
// caller holds mu.
func (m *tokenCache) setIssuers(issuers Issuers) {
	for _, old := range m.file.Issuers.List {
		for i, d := range issuers.List {
			// The centre node that answered may not have fetched this issuer's keys yet. If so,
			// keep the keys that we already have.
			if d.URL == old.URL && d.Keys == nil {
				issuers.List[i].Keys = old.Keys
			}
		}
	}

	m.file.Issuers = issuers
	for hash, t := range m.file.Tokens {
		if t.isJWT() {
			m.forget(hash)
		}
	}

	m.epoch.Add(1)
	m.dirty.Notify()
}
