package edge

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"modmirror/mirror/auth"
	"modmirror/mirror/auth/oidc"
)

// verifyLocally verifies a JWT while the centre is unreachable. The token cache cannot help,
// because each CI job presents a new JWT. The outage argument is the error from contacting the
// centre; it is returned if this edge cannot decide on its own.
func (c *Client) verifyLocally(ctx context.Context, jwt string, outage error) (auth.Reader, error) {
	issuers := c.tokens.issuers()
	if len(issuers.List) == 0 || c.tokens.lapsed(time.Now()) {
		return auth.Reader{}, outage
	}

	r, err := c.jwts.get(c.config, issuers, c.tokens.identity().Confirmed).Verify(ctx, jwt)
	// If the edge knows only some of the issuers' rules, the centre might still accept the JWT.
	if err != nil && issuers.Partial {
		return auth.Reader{}, outage
	}
	return auth.Reader{Name: r.Name, Read: r.Read, Expires: r.Expires}, err
}

// jwtVerifier caches an OIDC verifier for the issuers that the centre trusts.
type jwtVerifier struct {
	mu       sync.Mutex // guards all fields
	verifier *oidc.Verifier
	digest   string
	at       time.Time
	closing  sync.WaitGroup // waits for replaced verifiers to close
}

// get returns a verifier for the given issuers, reusing the cached one if possible. The time
// argument is when the centre last confirmed the list of issuers.
func (j *jwtVerifier) get(c Config, issuers Issuers, at time.Time) *oidc.Verifier {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.digest == issuers.Digest && at.Sub(j.at) < recheckEvery {
		return j.verifier
	}

	if j.verifier != nil {
		j.closing.Go(j.verifier.Close)
	}
	config := oidc.Config{Dir: filepath.Join(c.Dir, "oidc"), Transport: c.Transport, RetryFor: c.RetryFor, Log: c.Log}
	j.verifier = oidc.Delegated(config, issuers.List, at)
	j.digest, j.at = issuers.Digest, at
	return j.verifier
}

func (j *jwtVerifier) close() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.verifier != nil {
		j.verifier.Close()
	}
	j.closing.Wait()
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
		if t.Prefix == "" {
			m.forget(hash)
		}
	}

	m.epoch.Add(1)
	m.dirty.Notify()
}
