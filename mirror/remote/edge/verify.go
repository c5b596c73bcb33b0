package edge

import (
	"cmp"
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
)

const (
	tokenMark = "mmt_" // prefix of every token that a cluster issues
	maxPrefix = 32

	maxAsking  = 16               // maximum concurrent requests about unknown credentials
	askTimeout = 10 * time.Second // how long a client waits for the centre to check its credential
	firstWait  = 2 * time.Second  // how long to wait for the first poll before trusting saved tokens
	// recheckEvery is how often cached tokens are revalidated even if nothing was revoked. This
	// also tells the centre which tokens are in use.
	recheckEvery = 5 * time.Minute
)

// Verify implements [auth.Verifier] for the tokens and JWTs of the centre.
func (c *Client) Verify(ctx context.Context, credential string) (auth.Reader, error) {
	q, ok := describe(credential)
	if !ok {
		return auth.Reader{}, fs.ErrNotExist
	}

	c.awaitFirstPoll(ctx)
	if err := c.Revoked(); err != nil {
		return auth.Reader{}, err
	}

	reader, ok := c.tokens.use(q.Hash)
	if !ok && q.JWT != "" && !c.state().works() { // a CI job must not wait for an unreachable centre
		if r, err := c.verifyLocally(ctx, q.JWT, artifact.ErrUnavailable); err == nil {
			return r, nil
		}
	}

	if !ok {
		var err error
		reader, err = c.ask(ctx, q)
		if err != nil && q.JWT != "" && !errors.Is(err, ErrRevoked) {
			return c.verifyLocally(ctx, q.JWT, err)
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

// describe returns a credential in the form in which it is sent to the centre. ok is false if it is
// neither a token nor a JWT. It may then be the password for another server, and must not be sent.
func describe(credential string) (q Credential, ok bool) {
	hash := sha256.Sum256([]byte(credential))
	q = Credential{Hash: hex.EncodeToString(hash[:]), Used: true}

	if strings.HasPrefix(credential, tokenMark) {
		q.Prefix = strings.Clone(credential[:strings.LastIndexByte(credential, '_')+1])
		return q, len(q.Prefix) <= maxPrefix
	}

	q.JWT = credential
	return q, strings.HasPrefix(credential, "ey") && strings.Count(credential, ".") == 2
}

// awaitFirstPoll waits briefly for the first poll after a start. Otherwise the edge would accept a
// token that was revoked while it was down.
func (c *Client) awaitFirstPoll(ctx context.Context) {
	select {
	case <-c.tried:
	case <-ctx.Done():
	case <-time.After(firstWait - time.Since(c.tokens.loaded)):
	}
}

// ask has the centre verify one credential, and caches the result if it is valid.
func (c *Client) ask(ctx context.Context, q Credential) (Reader, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	leave, err := c.asking.Take(ctx)
	if err != nil {
		return Reader{}, unavailable("too many unknown credentials wait for the centre")
	}
	defer leave()

	select {
	case <-c.tried:
	case <-ctx.Done():
		return Reader{}, retry.Mark(unavailable("the centre has not answered since this edge started"))
	}
	if err := c.state().refusal(c.config.RetryFor); err != nil {
		return Reader{}, err
	}

	// A response is unusable if it predates a revocation that the edge has seen. Make several
	// attempts, because the next one may reach an up-to-date node.
	for range 3 {
		var a Readers
		a, err = retry.Ask(ctx, c.health, ReadersPath, func(ctx context.Context) (Readers, error) {
			return c.readers(ctx, []Credential{q})
		}, nil)
		if err == nil && c.tokens.learn(a.Mark, q, a.List[0]) {
			return a.List[0], nil
		}

		err = cmp.Or(err, errOlder)
		callerRetries := c.health != nil && retry.Of(err) != nil
		if !c.state().works() || callerRetries {
			break
		}
	}
	return Reader{}, err
}

// refusal returns an error if credentials should not be sent to the centre right now. They must not
// go to a server that has not proven to be the centre, and clients should not wait for a centre
// that is down.
func (s linkState) refusal(retryFor time.Duration) error {
	if s.err == nil || s.proven && time.Since(s.contact) <= max(minOffline, retryFor+pollWait) {
		return nil
	}
	if retry.Of(s.err) == nil {
		return s.err
	}
	return retry.MarkSince(s.err, s.failing)
}

// readers asks the centre about credentials. Every error matches [artifact.ErrUnavailable].
func (c *Client) readers(ctx context.Context, list []Credential) (a Readers, err error) {
	q := Credentials{Mark: c.state().mark, List: list}
	_, err = c.call(ctx, ReadersPath, slowTimeout, q, &a)
	switch {
	case err != nil:
		return a, linkError(err)
	case a.Mark.Before(q.Mark):
		return a, errOlder
	case len(a.List) != len(list):
		return a, unavailable("the centre answers about %d of %d credentials", len(a.List), len(list))
	}
	return a, nil
}

// confirmTokens extends the validity of the cached tokens after a poll. If the centre may have
// revoked a token, it first revalidates all of them, so that a revoked token cannot keep working
// during a later outage.
func (c *Client) confirmTokens(ctx context.Context, news News, key string) error {
	due, recheck := c.tokens.due(news.Mark)
	for list := range slices.Chunk(due, MaxCredentials) {
		a, err := c.readers(ctx, list)
		if err != nil {
			return err
		}
		c.tokens.revise(list, a.List)
	}

	c.tokens.confirm(news, key, recheck)
	return nil
}
