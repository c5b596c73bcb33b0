package edge

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

const (
	tokenPrefix = "mmt_" // prefix of every token that a cluster issues
	maxPrefix   = 32     // maximum length of [Credential.Prefix]

	maxVerifying  = 16               // maximum concurrent requests about unknown credentials
	verifyTimeout = 10 * time.Second // how long a client waits for the centre to check its credential
	firstPollWait = 2 * time.Second  // how long to wait for the first poll before trusting saved tokens
	// recheckEvery is how often cached tokens are revalidated even if nothing was revoked. This
	// also tells the centre which tokens are in use.
	recheckEvery = 5 * time.Minute
)

// Verify implements [auth.Verifier] for the tokens and JWTs that the centre accepts.
func (c *Client) Verify(ctx context.Context, credential string) (auth.Reader, error) {
	cred, ok := parseCredential(credential)
	if !ok {
		return auth.Reader{}, fs.ErrNotExist
	}

	c.awaitFirstPoll(ctx)
	if err := c.Revoked(); err != nil {
		return auth.Reader{}, err
	}

	reader, cached := c.tokens.lookUp(cred.Hash)
	if !cached && cred.JWT != "" && !c.state().isUp() { // a CI job must not wait for an unreachable centre
		if r, err := c.verifyLocally(ctx, cred.JWT, artifact.ErrUnavailable); err == nil {
			return r, nil
		}
	}

	if !cached {
		var err error
		reader, err = c.verifyAtCentre(ctx, cred)
		if err != nil && cred.JWT != "" && !errors.Is(err, ErrRevoked) {
			return c.verifyLocally(ctx, cred.JWT, err)
		}
		if err != nil {
			return auth.Reader{}, err
		}
	}

	switch {
	case reader.Name != "":
		return auth.Reader{Name: reader.Name, Person: reader.Person, Read: reader.Read, Expires: reader.Expires}, nil
	case reader.Invalid != "":
		return auth.Reader{}, errors.New(reader.Invalid)
	}
	return auth.Reader{}, fs.ErrNotExist
}

// Changes returns a value that changes when earlier results of Verify may be out of date; see
// [auth.Config].
func (c *Client) Changes() uint64 { return c.tokens.changes() }

// parseCredential returns a credential in the form in which it is sent to the centre. ok is false
// if it is neither a token nor a JWT. It may then be the password for another server, and must not
// be sent.
func parseCredential(credential string) (cred Credential, ok bool) {
	hash := sha256.Sum256([]byte(credential))
	cred = Credential{Hash: hex.EncodeToString(hash[:]), Used: true}

	if strings.HasPrefix(credential, tokenPrefix) {
		cred.Prefix = strings.Clone(credential[:strings.LastIndexByte(credential, '_')+1])
		return cred, len(cred.Prefix) <= maxPrefix
	}

	// A JWT has three parts, and starts with a JSON object, whose base64 form begins with "ey".
	cred.JWT = credential
	return cred, strings.HasPrefix(credential, "ey") && strings.Count(credential, ".") == 2
}

// awaitFirstPoll waits briefly for the edge's first poll of the centre after startup. Otherwise the
// edge would accept a token that was revoked while it was down.
func (c *Client) awaitFirstPoll(ctx context.Context) {
	select {
	case <-c.firstPollDone:
	case <-ctx.Done():
	case <-time.After(firstPollWait - time.Since(c.tokens.loadedAt)):
	}
}

// verifyAtCentre has the centre verify one credential, and caches the result if it is valid.
func (c *Client) verifyAtCentre(ctx context.Context, cred Credential) (Reader, error) {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	release, err := c.verifySlots.Take(ctx)
	if err != nil {
		return Reader{}, unavailable("too many unknown credentials are waiting for the primary mirror to verify them")
	}
	defer release()

	if !task.Await(ctx, c.firstPollDone) {
		return Reader{}, retry.Mark(unavailable("the primary mirror has not responded since this edge started"))
	}
	if err := c.state().checkUsable(c.config.RetryFor); err != nil {
		return Reader{}, err
	}

	// A response is unusable if it predates a revocation that the edge has seen. Make several
	// attempts, because the next one may reach an up-to-date node of the centre.
	for range 3 {
		var resp Readers
		resp, err = retry.Ask(ctx, c.health, ReadersPath, func(ctx context.Context) (Readers, error) {
			return c.lookUpReaders(ctx, []Credential{cred})
		}, nil)
		if err == nil && c.tokens.put(resp.Mark, cred, resp.List[0]) {
			return resp.List[0], nil
		}

		if err == nil { // the cache has rejected the response as outdated
			err = errStaleResponse
		}
		callerRetries := c.config.RetryFor > 0 && retry.Of(err) != nil
		if !c.state().isUp() || callerRetries {
			break
		}
	}
	return Reader{}, err
}

// checkUsable returns an error if credentials should not be sent to the centre right now. They must
// not go to a server that has not authenticated itself as the centre, and clients should not wait
// for a centre that is down.
func (s linkState) checkUsable(retryFor time.Duration) error {
	answeredRecently := s.authenticated && time.Since(s.lastContact) <= max(minOfflineTTL, retryFor+pollWait)
	if s.err == nil || answeredRecently {
		return nil
	}
	if retry.Of(s.err) == nil {
		return s.err
	}
	return retry.MarkSince(s.err, s.failingSince)
}

// lookUpReaders asks the centre for the reader behind each credential. Every error matches
// [artifact.ErrUnavailable].
func (c *Client) lookUpReaders(ctx context.Context, list []Credential) (resp Readers, err error) {
	req := Credentials{Mark: c.state().mark, List: list}
	_, err = c.call(ctx, ReadersPath, slowTimeout, req, &resp)
	switch {
	case err != nil:
		return resp, linkError(err)
	case resp.Mark.Before(req.Mark):
		return resp, errStaleResponse
	case len(resp.List) != len(list):
		return resp, unavailable("the primary mirror returned results for %d of %d credentials", len(resp.List), len(list))
	}
	return resp, nil
}

// confirmTokens extends the validity of the cached tokens after a successful poll of the centre. If
// the centre may have revoked a token, the edge first asks it about every cached token, so that a
// revoked token cannot keep working during a later outage of the centre.
func (c *Client) confirmTokens(ctx context.Context, news News, key string) error {
	due, recheck := c.tokens.beginRecheck(news.Mark)
	for list := range slices.Chunk(due, MaxCredentials) {
		resp, err := c.lookUpReaders(ctx, list)
		if err != nil {
			return err
		}
		c.tokens.applyRecheck(list, resp.List)
	}

	c.tokens.confirm(news, key, recheck)
	return nil
}
