package signin

import (
	"context"
	"crypto/sha256"

	"modmirror/mirror/auth"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/tokens"
)

// currentTokens verifies the cluster's tokens. It returns an error if this node has yet to apply a
// revocation or a new token that could change the result.
type currentTokens struct {
	catalog   replicate.Reader
	freshness *cluster.Freshness
	histories *replicate.Histories
	people    *tokens.Tokens
}

func (t currentTokens) changes() uint64 { return t.catalog.TokenChanges() + t.freshness.Epoch() }

func (t currentTokens) Verify(ctx context.Context, credential string) (auth.Reader, error) {
	if !catalog.IsToken(credential) { // a JWT does not depend on the catalog
		return t.lookUp(ctx, credential)
	}

	if err := t.freshness.Check(ctx, cluster.RevokedTokens); err != nil {
		return auth.Reader{}, err
	}
	if reader, err := t.lookUp(ctx, credential); err == nil {
		return reader, nil
	}

	// The token may be so new that this node has not applied it yet.
	if err := t.freshness.Check(ctx, cluster.NewTokens); err != nil {
		return auth.Reader{}, err
	}
	return t.lookUp(ctx, credential)
}

func (t currentTokens) lookUp(ctx context.Context, credential string) (auth.Reader, error) {
	tok, err := t.catalog.TokenOf(ctx, credential)
	// A browser with an unknown session must be able to sign in again.
	if err == nil || catalog.IsToken(credential) && !catalog.IsSessionSecret(credential) {
		err = t.histories.CheckToken(ctx, sha256.Sum256([]byte(credential)), err)
	}
	if err == nil {
		tok, err = t.people.Current(tok)
	}
	if err != nil {
		return auth.Reader{}, err
	}
	return tokens.ReaderOf(tok), nil
}
