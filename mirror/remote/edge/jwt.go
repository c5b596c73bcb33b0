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
// because each CI job presents a new JWT. centreErr is the error from contacting the
// centre; it is returned if this edge cannot decide on its own.
func (c *Client) verifyLocally(ctx context.Context, jwt string, centreErr error) (auth.Reader, error) {
	issuers := c.tokens.issuers()
	if len(issuers.List) == 0 || c.tokens.isExpired(time.Now()) {
		return auth.Reader{}, centreErr
	}

	verifier := c.jwts.get(c.config, issuers, c.tokens.identity().Confirmed)
	r, err := verifier.Verify(ctx, jwt)
	// If the edge knows only some of the issuers' rules, the centre might still accept the JWT.
	if err != nil && issuers.Partial {
		return auth.Reader{}, centreErr
	}
	return auth.Reader{Name: r.Name, Read: r.Read, Expires: r.Expires}, err
}

// jwtVerifier caches an OIDC verifier for the issuers that the centre trusts.
type jwtVerifier struct {
	mu          sync.Mutex // guards all fields
	verifier    *oidc.Verifier
	digest      string         // identifies the issuers for which verifier was built
	confirmedAt time.Time      // when the centre had last confirmed those issuers
	closing     sync.WaitGroup // waits for replaced verifiers to close
}

// get returns a verifier for the given issuers, reusing the cached one if possible. confirmedAt
// is when the centre last confirmed the list of issuers.
func (j *jwtVerifier) get(c Config, issuers Issuers, confirmedAt time.Time) *oidc.Verifier {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.digest == issuers.Digest && confirmedAt.Sub(j.confirmedAt) < recheckEvery {
		return j.verifier
	}

	if j.verifier != nil {
		j.closing.Go(j.verifier.Close)
	}
	config := oidc.Config{Dir: filepath.Join(c.Dir, "oidc"), Transport: c.Transport, RetryFor: c.RetryFor, Log: c.Log}
	j.verifier = oidc.Delegated(config, issuers.List, confirmedAt)
	j.digest, j.confirmedAt = issuers.Digest, confirmedAt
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
