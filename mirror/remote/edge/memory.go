package edge

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

const (
	maxRemembered = 50_000
	memoryFormat  = 1

	// minOffline is the least time for which tokens outlast a poll. It covers the next two.
	minOffline = 20 * time.Second
	// jwtMemory is how long the centre's answer about a JWT is used while the link works. The
	// centre caches its own verdicts as long.
	jwtMemory = 5 * time.Minute
)

// remembered is a credential that the centre has accepted.
type remembered struct {
	Reader
	Prefix string `json:"prefix,omitempty"` // "": a JWT

	Asked time.Time `json:"asked"` // when the centre was first asked
	used  bool      // since the centre was last asked
}

// standing is the centre's last word about this edge.
type standing struct {
	Name      string    `json:"name"`
	Read      []string  `json:"read"`
	Revoked   bool      `json:"revoked"`
	Confirmed time.Time `json:"confirmed"` // all remembered tokens were valid then
}

// memoryFile is the file tokens.json. It has no secrets.
type memoryFile struct {
	Format int    `json:"format"`
	Key    string `json:"key"` // of the centre that gave the answers
	standing
	Tokens  map[string]*remembered `json:"tokens"` // by SHA-256 of the credential
	Issuers Issuers                `json:"issuers,omitzero"`
}

// memory has the centre's answers about credentials.
type memory struct {
	path    string
	offline time.Duration
	loaded  time.Time
	log     *slog.Logger
	dirty   chan struct{}

	// Each request of a client reads these.
	epoch   atomic.Uint64 // rises when a credential loses a right
	until   atomic.Int64  // Unix nanoseconds at which all remembered tokens lapse
	revoked atomic.Bool

	mu        sync.Mutex
	file      memoryFile // guarded by mu
	mark      Mark       // guarded by mu; answers from before it are not remembered
	checked   Mark       // guarded by mu; at which all tokens were asked about
	checkedAt time.Time  // guarded by mu
}

// loadMemory reads the file. If it cannot, clients need the centre once more.
func loadMemory(c Config, key string) *memory {
	m := &memory{path: filepath.Join(c.Dir, "tokens.json"), offline: max(c.OfflineTokens, minOffline),
		loaded: time.Now(), log: c.Log, dirty: make(chan struct{}, 1)}
	b, err := os.ReadFile(m.path)
	if err == nil {
		err = json.Unmarshal(b, &m.file)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.Log.Warn("cannot read the remembered tokens", "err", err)
	}
	if err != nil || m.file.Format != memoryFormat || m.file.Key != key || m.file.Tokens == nil {
		m.file = memoryFile{Format: memoryFormat, Key: key, Tokens: map[string]*remembered{}}
	}
	for hash, t := range m.file.Tokens {
		if t == nil {
			delete(m.file.Tokens, hash)
		}
	}
	if at := m.file.Confirmed; !at.IsZero() && !at.After(m.loaded) { // a clock that went back prolongs nothing
		m.until.Store(at.Add(m.offline).UnixNano())
	}
	m.revoked.Store(m.file.Revoked)
	return m
}

func (m *memory) lapsed(now time.Time) bool { return now.UnixNano() >= m.until.Load() }

// changes returns a value that changes each second once the tokens have lapsed.
func (m *memory) changes() uint64 {
	if now := time.Now(); m.lapsed(now) {
		return 1<<63 | m.epoch.Load()<<32 | uint64(uint32(now.Unix()))
	}
	return m.epoch.Load()
}

func (m *memory) standing() standing {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.file.standing
}

// use returns the reader of a remembered credential.
func (m *memory) use(hash string) (_ Reader, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.file.Tokens[hash]
	if t == nil || m.lapsed(time.Now()) {
		return Reader{}, false
	}
	t.used = true
	return t.Reader, true
}

// learn records an answer. It returns false if a revocation has overtaken it.
func (m *memory) learn(at Mark, q Credential, r Reader) bool {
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
	m.changed()
	return true
}

// makeRoom drops the oldest of a few credentials, a JWT if there is one. The caller holds mu.
func (m *memory) makeRoom() {
	var victim string
	sampled := 0
	for hash, t := range m.file.Tokens {
		if worst := m.file.Tokens[victim]; worst == nil || t.Prefix == "" || t.Asked.Before(worst.Asked) {
			victim = hash
		}
		if sampled++; t.Prefix == "" || sampled == 32 {
			break
		}
	}
	m.forget(victim)
}

// forget ends the use of a credential, also in the caches above. The caller holds mu.
func (m *memory) forget(hash string) {
	if m.file.Tokens[hash] != nil {
		delete(m.file.Tokens, hash)
		m.epoch.Add(1)
		m.changed()
	}
}

// due takes note of the centre's mark, and returns the tokens to ask about, if it is time. The
// centre cannot be asked about the hash of a JWT, so an old JWT is forgotten.
func (m *memory) due(mark Mark) (list []Credential, recheck bool) {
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

// revise records the answers about remembered tokens.
func (m *memory) revise(list []Credential, readers []Reader) {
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
			m.changed()
		}
	}
}

// confirm records that all remembered tokens are valid now. The file gets that time only after a
// recheck, so a crash can shorten the offline time by recheckEvery. key has signed the news.
func (m *memory) confirm(news News, key string, rechecked bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if rechecked {
		m.checked, m.checkedAt = news.Mark, now
	}
	if rechecked || m.file.Revoked || m.file.Key != key || m.file.Name != news.Name || !slices.Equal(m.file.Read, news.Read) {
		m.changed()
	}
	if news.Issuers != nil {
		m.setIssuers(*news.Issuers)
	}

	m.file.Key = key
	m.file.standing = standing{Name: news.Name, Read: news.Read, Confirmed: now}
	m.until.Store(now.Add(m.offline).UnixNano())
	m.revoked.Store(false)
}

// suspend stops all credentials until the next confirm. It forgets none, because the centre's
// refusal is not signed.
func (m *memory) suspend() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.revoked.Swap(true) {
		m.file.Revoked = true
		m.epoch.Add(1)
		m.changed()
	}
}

func (m *memory) changed() {
	select {
	case m.dirty <- struct{}{}:
	default:
	}
}

// keepSaved writes the file after each change, at most once a second, until ctx ends.
func (m *memory) keepSaved(ctx context.Context) {
	for failing := false; ; {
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
			m.changed()
		}
		failing = err != nil
		artifact.Sleep(ctx, time.Second)
	}
}

// save writes the file. If it cannot, it removes the old one, which may have a revoked token.
func (m *memory) save() error {
	m.mu.Lock()
	file := m.file
	file.Tokens = make(map[string]*remembered, len(m.file.Tokens))
	for hash, t := range m.file.Tokens {
		file.Tokens[hash] = new(*t)
	}
	m.mu.Unlock()
	err := disk.ReplaceJSON(m.path, file)
	if err != nil {
		_ = os.Remove(m.path) // a failed disk allows nothing more
	}
	return err
}
