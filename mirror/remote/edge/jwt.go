package edge

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"modmirror/mirror/auth"
	"modmirror/mirror/auth/oidc"
)

// verifyAlone verifies a JWT without the centre. Each CI job has a new one, so none is remembered.
// outage says why the centre has not answered, and is the result if this edge cannot decide.
func (c *Client) verifyAlone(ctx context.Context, jwt string, outage error) (auth.Reader, error) {
	issuers := c.tokens.issuers()
	if len(issuers.List) == 0 || c.tokens.lapsed(time.Now()) {
		return auth.Reader{}, outage
	}

	r, err := c.jwts.of(c.config, issuers, c.tokens.standing().Confirmed).Verify(ctx, jwt)
	if err != nil && issuers.Partial { // the centre may have a rule for it
		return auth.Reader{}, outage
	}
	return auth.Reader{Name: r.Name, Read: r.Read, Expires: r.Expires}, err
}

// jwtVerifier keeps the verifier of the centre's issuers.
type jwtVerifier struct {
	mu       sync.Mutex // guards all fields
	verifier *oidc.Verifier
	digest   string
	at       time.Time
	closing  sync.WaitGroup // of replaced verifiers
}

// of returns the verifier of issuers that the centre has last confirmed at a time.
func (j *jwtVerifier) of(c Config, issuers Issuers, at time.Time) *oidc.Verifier {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.digest == issuers.Digest && at.Sub(j.at) < recheckEvery {
		return j.verifier
	}

	if j.verifier != nil {
		j.closing.Go(j.verifier.Close)
	}
	config := oidc.Config{Dir: filepath.Join(c.Dir, "oidc"), Transport: c.Transport, RetryFor: c.RetryFor, Log: c.Log}
	j.verifier, j.digest, j.at = oidc.Delegated(config, issuers.List, at), issuers.Digest, at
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

func (m *memory) issuers() Issuers {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.file.Issuers
}

// setIssuers replaces the issuers, and ends the JWTs that the former ones have admitted. The caller
// holds mu.
func (m *memory) setIssuers(issuers Issuers) {
	for _, old := range m.file.Issuers.List {
		for i, d := range issuers.List {
			if d.URL == old.URL && d.Keys == nil { // this node of the centre has not read them yet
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
	m.changed()
}
