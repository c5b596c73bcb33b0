package catalog

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"io/fs"
	"strings"
	"time"
)

var errNoToken = fmt.Errorf("token: %w", fs.ErrNotExist)

// TokenOf returns the token with the given secret, even if it has expired. If there is none, the
// error matches [fs.ErrNotExist].
func (c *Reader) TokenOf(ctx context.Context, secret string) (t Token, err error) {
	id, _, ok := strings.Cut(strings.TrimPrefix(secret, tokenPrefix), "_")
	wellFormed := len(id) == len(TokenID("")) || IsOwnedSecret(secret)
	if !ok || !IsToken(secret) || !wellFormed {
		return Token{}, errNoToken
	}

	hash := sha256.Sum256([]byte(secret))
	err = c.Read(ctx, func(tx Tx) error {
		// Try both possible IDs. A CI token's ID is embedded in its secret, while other tokens
		// derive their ID from the secret's hash.
		for _, id := range []string{id, HashID(hash)} {
			found, ok, err := tokens{tx}.anyToken(id)
			if err != nil || ok && subtle.ConstantTimeCompare(hash[:], found.Hash[:]) == 1 {
				t = found
				return err
			}
		}
		return errNoToken
	})
	return t, err
}

// TokenByID returns the token with the given ID, whatever its kind. If there is none, the error
// matches [fs.ErrNotExist].
func (c *Reader) TokenByID(ctx context.Context, id string) (Token, error) {
	return query(ctx, c, func(tx Tx) (Token, error) {
		t, ok, err := tokens{tx}.anyToken(id)
		if err == nil && !ok {
			err = errNoToken
		}
		return t, err
	})
}

// Tokens returns all CI tokens, including expired ones, sorted by ID.
func (c *Reader) Tokens(ctx context.Context) (all []Token, err error) {
	add := func(t Token) { all = append(all, t) }
	err = c.Read(ctx, func(tx Tx) error { return tokens{tx}.eachInBucket(bucketTokens, parseToken, add) })
	return all, err
}

// EachToken calls f for every token of any kind, starting with CI tokens. f must not block.
func (c *Reader) EachToken(ctx context.Context, f func(Token)) error {
	return c.Read(ctx, func(tx Tx) error { return tokens{tx}.each(f) })
}

// OwnedTokens returns the tokens of owner, oldest first.
func (c *Reader) OwnedTokens(ctx context.Context, owner string) ([]Token, error) {
	return query(ctx, c, func(tx Tx) ([]Token, error) {
		return ownedTokens{tx}.byOwner(owner)
	})
}

// SweepIsDue reports whether a [SweepCommand] would remove anything, such as an expired session or
// a token that expired at least 7 days ago.
func (c *Reader) SweepIsDue(ctx context.Context, now time.Time) (bool, error) {
	return query(ctx, c, func(tx Tx) (bool, error) {
		if tx.Level() < peopleLevel {
			return false, nil
		}
		expired, revocations, err := ownedTokens{tx}.sweepable(now)
		return len(expired)+len(revocations) > 0, err
	})
}

// each calls f for the CI tokens, and then for the tokens of all other kinds.
func (s tokens) each(f func(Token)) error {
	if err := s.eachInBucket(bucketTokens, parseToken, f); err != nil {
		return err
	}
	return s.eachInBucket(bucketOwned, parseOwned, f)
}

// eachInBucket parses the rows of a bbolt bucket, and calls f for each token.
func (s tokens) eachInBucket(bucket []byte, parse func(id, row []byte) (Token, error), f func(Token)) error {
	return s.tx.eachRow(bucket, func(id, row []byte) error {
		t, err := parse(id, row)
		if err != nil {
			return damaged(err, "token %q", id)
		}
		f(t)
		return nil
	})
}
