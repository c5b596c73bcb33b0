// Package catalogtest provides fixtures for testing code that copies a catalog.
package catalogtest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/replicate/catalog"
)

// Tokens issues and revokes personal tokens and sessions.
type Tokens interface {
	Issue(context.Context, catalog.IssueCommand) error
	RevokeOwned(ctx context.Context, owner, id, by string) error
}

// Waivers is the interface through which [AddPeople] submits a waiver request.
type Waivers interface {
	Ask(context.Context, catalog.Waiver) error
}

// Catalog is the part of [catalog.Reader] that [People.Check] needs.
type Catalog interface {
	TokenOf(ctx context.Context, secret string) (catalog.Token, error)
	OwnedTokens(ctx context.Context, owner string) ([]catalog.Token, error)
	Policies() catalog.Policies
}

// People describes test rows: a personal token, a session, a person whose tokens were revoked, and
// a waiver request.
type People struct {
	// began is the start time used for all test sign-ins. It predates the revocation of the
	// person's tokens.
	began   time.Time
	secrets []string
}

const (
	member   = "person member@example.com"
	leaver   = "person leaver@example.com"
	waiverID = "0123abcd"
)

func (p People) signIn(owner string, kind catalog.TokenKind) (catalog.IssueCommand, string) {
	secret, hash := catalog.NewPersonalSecret()
	if kind == catalog.Session {
		secret, hash = catalog.NewSessionSecret()
	}

	return catalog.IssueCommand{Began: p.began, Token: catalog.Token{
		Kind:    kind,
		Owner:   owner,
		Hash:    hash,
		Read:    []string{"corp.example.com"},
		Created: time.Now(),
		Expires: time.Now().Add(time.Hour).Truncate(time.Second),
	}}, secret
}

// AddPeople adds the test rows described at [People] to a catalog.
func AddPeople(t *testing.T, tokens Tokens, waivers Waivers) People {
	t.Helper()
	ctx := t.Context()
	p := People{began: time.Now().Add(-time.Minute)}

	var err error
	for _, kind := range []catalog.TokenKind{catalog.Personal, catalog.Session} {
		issue, secret := p.signIn(member, kind)
		p.secrets = append(p.secrets, secret)
		err = errors.Join(err, tokens.Issue(ctx, issue))
	}

	issue, _ := p.signIn(leaver, catalog.Personal)
	err = errors.Join(err, tokens.Issue(ctx, issue), tokens.RevokeOwned(ctx, leaver, "", "root"))

	err = errors.Join(err, waivers.Ask(ctx, catalog.Waiver{
		ID:     waiverID,
		Module: module.Version{Path: "example.com/a", Version: "v1.0.0"},
		Rules:  []string{"deny"},
		Owner:  member,
		Reason: "a fix needs it",
		Asked:  time.Now().Truncate(time.Second),
	}))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Check fails the test unless c contains the rows added by [AddPeople]. The tokens argument must
// belong to the same cluster as c.
func (p People) Check(t *testing.T, c Catalog, tokens Tokens) {
	t.Helper()
	ctx := t.Context()

	for _, secret := range p.secrets {
		if token, err := c.TokenOf(ctx, secret); err != nil || token.Owner != member {
			t.Errorf("token: %+v, %v", token, err)
		}
	}
	for owner, want := range map[string]int{member: 2, leaver: 0} {
		if all, err := c.OwnedTokens(ctx, owner); err != nil || len(all) != want {
			t.Errorf("%s has %d tokens, want %d; %v", owner, len(all), want, err)
		}
	}

	if all, err := c.Policies().Waivers(ctx, time.Now()); err != nil || len(all) != 1 || all[0].ID != waiverID {
		t.Errorf("requests for waivers: %+v, %v", all, err)
	}

	issue, _ := p.signIn(leaver, catalog.Session)
	if err := tokens.Issue(ctx, issue); err == nil || !strings.Contains(err.Error(), "revoked during this sign-in") {
		t.Errorf("a sign-in that began before the revocation: %v", err)
	}
}
