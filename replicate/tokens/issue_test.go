package tokens

import (
	"context"
	"crypto/sha256"
	"errors"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/replicate/catalog"
)

// oneToken is a catalog with the token that was issued last, and a clock that stands still.
type oneToken struct {
	Catalog
	token catalog.Token
}

func (*oneToken) Now() time.Time                                             { return time.Unix(1e9, 0) }
func (*oneToken) IsRevoked(context.Context, [sha256.Size]byte) (bool, error) { return false, nil }
func (c *oneToken) TokenByID(context.Context, string) (catalog.Token, error) { return c.token, nil }

func (c *oneToken) Issue(_ context.Context, command catalog.IssueCommand) error {
	c.token = command.Token
	return nil
}

func TestLifetimeOfPersonalToken(t *testing.T) {
	const day = 24 * time.Hour
	const person, ciToken = "dev@example.com", ""
	for name, tt := range map[string]struct {
		person               string
		max, requested, want time.Duration
	}{
		"SSO, by default":                {person, 0, 0, 7 * day},
		"SSO, at most":                   {person, 0, 90 * day, 7 * day},
		"SSO, shorter":                   {person, 0, day, day},
		"SSO with a maximum, by default": {person, 90 * day, 0, 30 * day},
		"SSO with a maximum, at most":    {person, 90 * day, 100 * day, 90 * day},
		"a CI token, by default":         {ciToken, 0, 0, 30 * day},
		"a CI token, at most":            {ciToken, 0, 100 * day, 90 * day},
		"a CI token with a maximum":      {ciToken, day, 0, day},
	} {
		t.Run(name, func(t *testing.T) {
			s := New(Config{Catalog: &oneToken{}, Max: tt.max})
			token, err := s.Issue(t.Context(), &auth.Reader{Person: tt.person, Token: "id"}, Request{Lifetime: tt.requested})
			if got := token.Expires.Sub(token.Created); err != nil || got != tt.want {
				t.Errorf("got %v, %v, want %v", got, err, tt.want)
			}
		})
	}
}

func TestAdminTokenNeedsItsAuditEntry(t *testing.T) {
	fail := func(context.Context, catalog.Audit) error { return artifact.ErrNoQuorum }
	s := New(Config{Catalog: &oneToken{}, Audit: fail})

	if _, err := s.Issue(t.Context(), &auth.Reader{Admin: true, Token: "id"}, Request{}); !errors.Is(err, artifact.ErrNoQuorum) {
		t.Errorf("got %v, want %v", err, artifact.ErrNoQuorum)
	}
}
