package edge

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
)

// tokenFile is the content of tokens.json. It contains no secrets.
type tokenFile struct {
	Format int `json:"format"`
	// Key is the centre's verifier key. If the edge starts with a different key, the file is
	// ignored.
	Key string `json:"key"`
	identity
	Tokens  map[string]*cachedCredential `json:"tokens"` // by SHA-256 of the credential
	Issuers Issuers                      `json:"issuers,omitzero"`
}

// identity is the name and the rights of this edge, as the centre last reported them.
type identity struct {
	Name      string    `json:"name"`
	Read      []string  `json:"read"`
	Revoked   bool      `json:"revoked"`
	Confirmed time.Time `json:"confirmed"` // when all cached tokens were last known to be valid
}

// loadTokenCache reads tokens.json. If the file is unusable, the cache starts empty.
func loadTokenCache(c Config, key string) *tokenCache {
	m := &tokenCache{
		path:       filepath.Join(c.Dir, "tokens.json"),
		offlineTTL: max(c.OfflineTokens, minOfflineTTL),
		loadedAt:   time.Now(),
		log:        c.Log,
		dirty:      task.NewSignal(),
	}

	_, err := disk.ReadJSON(m.path, &m.file)
	if err != nil {
		c.Log.Warn("cannot read the cached tokens", "err", err)
	}

	usable := m.file.Format == tokenFileFormat && m.file.Key == key && m.file.Tokens != nil
	if err != nil || !usable {
		m.file = tokenFile{Format: tokenFileFormat, Key: key, Tokens: map[string]*cachedCredential{}}
	}
	maps.DeleteFunc(m.file.Tokens, func(_ string, t *cachedCredential) bool { return t == nil })

	// A time in the future means that the clock went back. Ignore such a time, so that the cached
	// tokens do not stay valid for longer than offlineTTL.
	if at := m.file.Confirmed; !at.IsZero() && !at.After(m.loadedAt) {
		m.validUntil.Store(at.Add(m.offlineTTL).UnixNano())
	}
	m.revoked.Store(m.file.Revoked)
	return m
}

// keepSaved writes the file after each change, at most once a second, until ctx is done.
func (m *tokenCache) keepSaved(ctx context.Context) {
	failing := false
	for task.Await(ctx, m.dirty) {
		err := m.save()
		if err != nil {
			if !failing {
				m.log.Warn("cannot save the cached tokens; after a restart, clients need the primary mirror", "err", err)
			}
			m.dirty.Notify()
		}
		failing = err != nil

		task.Sleep(ctx, time.Second)
	}
}

// save writes the cache to disk. On failure it removes the old file, which may contain a token that
// has since been revoked.
func (m *tokenCache) save() error {
	m.mu.Lock()
	file := m.file
	file.Tokens = make(map[string]*cachedCredential, len(m.file.Tokens))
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
