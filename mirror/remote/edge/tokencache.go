package edge

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
)

const (
	maxRemembered   = 50_000
	tokenFileFormat = 1

	// minOffline is the minimum time for which tokens stay valid after a poll. It is long enough for
	// two more polls.
	minOffline = 20 * time.Second
	// jwtMemory is how long the centre's verdict on a JWT is cached while the link works. It
	// matches the lifetime of the centre's own cache.
	jwtMemory = 5 * time.Minute
)

// remembered is a credential that the centre has accepted.
type remembered struct {
	Reader
	Prefix string `json:"prefix,omitempty"` // see [Credential]; empty for a JWT

	Asked time.Time `json:"asked"` // when the centre first verified the credential
	used  bool      // whether a client has presented the credential since it was last checked
}

// identity is the name and the rights of this edge, as the centre last reported them.
type identity struct {
	Name      string    `json:"name"`
	Read      []string  `json:"read"`
	Revoked   bool      `json:"revoked"`
	Confirmed time.Time `json:"confirmed"` // when all remembered tokens were last known to be valid
}

// tokenFile is the content of tokens.json. It contains no secrets.
type tokenFile struct {
	Format int `json:"format"`
	// Key is the centre's verifier key. If the edge starts with a different key, the file is
	// ignored.
	Key string `json:"key"`
	identity
	Tokens  map[string]*remembered `json:"tokens"` // by SHA-256 of the credential
	Issuers Issuers                `json:"issuers,omitzero"`
}

// tokenCache remembers the credentials that the centre has accepted, so that clients can still log
// in during an outage. Each successful poll extends their validity by the offline time. After a
// revocation at the centre, the edge first asks about all of them again; see confirmTokens.
type tokenCache struct {
	path    string
	offline time.Duration
	loaded  time.Time
	log     *slog.Logger
	dirty   task.Signal // wakes keepSaved

	// These fields are atomic because every client request reads them.
	epoch   atomic.Uint64 // incremented when a credential is revoked or its rights change
	until   atomic.Int64  // when all cached tokens expire, in Unix nanoseconds
	revoked atomic.Bool

	mu   sync.Mutex
	file tokenFile // guarded by mu
	// mark is the audit log position that the centre reported in the last poll. Responses from an
	// earlier position are not cached, because they may predate a revocation. Guarded by mu.
	mark Mark
	// checked is the centre's audit log position when all cached tokens were last revalidated. Once
	// the log moves on, a token may have been revoked, so they are revalidated again. Guarded by
	// mu.
	checked   Mark
	checkedAt time.Time // guarded by mu
}

// loadTokenCache reads tokens.json. If the file is unusable, the cache starts empty.
func loadTokenCache(c Config, key string) *tokenCache {
	m := &tokenCache{path: filepath.Join(c.Dir, "tokens.json"), offline: max(c.OfflineTokens, minOffline),
		loaded: time.Now(), log: c.Log, dirty: task.NewSignal()}

	_, err := disk.ReadJSON(m.path, &m.file)
	if err != nil {
		c.Log.Warn("cannot read the remembered tokens", "err", err)
	}

	usable := m.file.Format == tokenFileFormat && m.file.Key == key && m.file.Tokens != nil
	if err != nil || !usable {
		m.file = tokenFile{Format: tokenFileFormat, Key: key, Tokens: map[string]*remembered{}}
	}
	for hash, t := range m.file.Tokens {
		if t == nil {
			delete(m.file.Tokens, hash)
		}
	}

	// A time in the future means that the clock went back. That must not extend the validity.
	if at := m.file.Confirmed; !at.IsZero() && !at.After(m.loaded) {
		m.until.Store(at.Add(m.offline).UnixNano())
	}
	m.revoked.Store(m.file.Revoked)
	return m
}

func (m *tokenCache) lapsed(now time.Time) bool { return now.UnixNano() >= m.until.Load() }

// changes returns a value that changes whenever a credential is revoked or loses a permission. Once
// the cached tokens have expired, it also changes every second, so that callers cannot cache a
// result for longer than that.
func (m *tokenCache) changes() uint64 {
	if now := time.Now(); m.lapsed(now) {
		return 1<<63 | m.epoch.Load()<<32 | uint64(uint32(now.Unix()))
	}
	return m.epoch.Load()
}

func (m *tokenCache) identity() identity {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.file.identity
}

// use looks up a cached credential by its hash, marks it as used, and returns its owner.
func (m *tokenCache) use(hash string) (_ Reader, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	t := m.file.Tokens[hash]
	if t == nil || m.lapsed(time.Now()) {
		return Reader{}, false
	}
	t.used = true
	return t.Reader, true
}

// learn caches the centre's verdict r on the credential q. If the node that answered may have
// missed a known revocation, learn caches nothing and returns false.
func (m *tokenCache) learn(at Mark, q Credential, r Reader) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	if at.Cluster != m.mark.Cluster || at.Before(m.mark) {
		return false
	}
	if r.Name == "" {
		m.forget(q.Hash)
		return true
	}

	if len(m.file.Tokens) >= maxRemembered {
		m.makeRoom()
	}
	m.file.Tokens[q.Hash] = &remembered{Reader: r, Prefix: q.Prefix, Asked: time.Now()}
	m.dirty.Notify()
	return true
}

// makeRoom evicts one credential from a small sample: a JWT if there is one, otherwise the oldest
// token. The caller must hold mu.
func (m *tokenCache) makeRoom() {
	var victim string
	sampled := 0
	for hash, t := range m.file.Tokens {
		if worst := m.file.Tokens[victim]; worst == nil || t.Prefix == "" || t.Asked.Before(worst.Asked) {
			victim = hash
		}

		sampled++
		if t.Prefix == "" || sampled == 32 {
			break
		}
	}
	m.forget(victim)
}

// forget removes a credential. It increments the epoch, so that callers of Verify drop their cached
// results too. The caller must hold mu.
func (m *tokenCache) forget(hash string) {
	if m.file.Tokens[hash] != nil {
		delete(m.file.Tokens, hash)
		m.epoch.Add(1)
		m.dirty.Notify()
	}
}

// due records the centre's audit log position. If that has changed or recheckEvery has passed, it
// returns all cached tokens so that the centre can check them again. A JWT cannot be rechecked,
// because only its hash is kept, so old JWTs are evicted instead.
func (m *tokenCache) due(mark Mark) (list []Credential, recheck bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.mark = mark
	if mark == m.checked && time.Since(m.checkedAt) < recheckEvery {
		return nil, false
	}

	for hash, t := range m.file.Tokens {
		if t.Prefix != "" {
			list = append(list, Credential{Prefix: t.Prefix, Hash: hash, Used: t.used})
			t.used = false
		} else if time.Since(t.Asked) >= jwtMemory || mark.Cluster != m.checked.Cluster {
			m.forget(hash)
		}
	}
	return list, true
}

// revise updates or evicts cached tokens according to the results of a recheck.
func (m *tokenCache) revise(list []Credential, readers []Reader) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for i, r := range readers {
		switch t := m.file.Tokens[list[i].Hash]; {
		case t == nil:
		case r.Name == "":
			m.forget(list[i].Hash)
		case r.Name != t.Name || !slices.Equal(r.Read, t.Read) || !r.Expires.Equal(t.Expires):
			t.Reader = r
			m.epoch.Add(1)
			m.dirty.Notify()
		}
	}
}

// confirm records that all cached tokens are valid as of now. The key argument is the centre's
// verifier key. The time is normally saved to disk only after a recheck, so after a crash the
// tokens may expire up to recheckEvery early.
func (m *tokenCache) confirm(news News, key string, rechecked bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	now := time.Now()
	if rechecked {
		m.checked, m.checkedAt = news.Mark, now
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
	m.until.Store(now.Add(m.offline).UnixNano())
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

// keepSaved writes the file after each change, at most once a second, until ctx ends.
func (m *tokenCache) keepSaved(ctx context.Context) {
	failing := false
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.dirty:
		}

		err := m.save()
		if err != nil {
			if !failing {
				m.log.Warn("cannot save the remembered tokens; after a restart, clients need the centre", "err", err)
			}
			m.dirty.Notify()
		}
		failing = err != nil

		artifact.Sleep(ctx, time.Second)
	}
}

// save writes the cache to disk. On failure it removes the old file, which may contain a token that
// has since been revoked.
func (m *tokenCache) save() error {
	m.mu.Lock()
	file := m.file
	file.Tokens = make(map[string]*remembered, len(m.file.Tokens))
	for hash, t := range m.file.Tokens {
		file.Tokens[hash] = new(*t)
	}
	m.mu.Unlock()

	err := disk.ReplaceJSON(m.path, file)
	if err != nil {
		_ = os.Remove(m.path) // if this fails too, nothing else can be done
	}
	return err
}
