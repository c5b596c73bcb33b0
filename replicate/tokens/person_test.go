package tokens

import (
	"context"
	"testing"

	"modmirror/replicate/catalog"
)

// ownedTokens is a catalog with the tokens of one person.
type ownedTokens struct {
	Catalog
	all []catalog.Token
}

func (c *ownedTokens) OwnedTokens(context.Context, string) ([]catalog.Token, error) {
	return c.all, nil
}

func (c *ownedTokens) RevokeOwned(context.Context, string, string, string) error {
	c.all = nil
	return nil
}

func TestSessionFromJustBeforeACancellationIsRevoked(t *testing.T) {
	stored := &ownedTokens{}
	s := New(Config{
		Catalog: stored,
		Sync:    func(context.Context) error { return nil },
		Audit: func(context.Context, catalog.Audit) error {
			stored.all = []catalog.Token{{Kind: catalog.Session}} // its commit comes first
			return nil
		},
	})

	revoked, err := s.RevokePerson(t.Context(), "dev@example.com", "admin")
	if err != nil {
		t.Fatal(err)
	}
	if len(revoked) != 1 || len(stored.all) != 0 {
		t.Errorf("%d sessions are revoked and %d remain, want 1 and 0", len(revoked), len(stored.all))
	}
}
