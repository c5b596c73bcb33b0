package api

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
)

// Me is the response body of GET /v1/me. It describes the caller's credential.
type Me struct {
	// Name is the caller's name as it appears in the audit log and the ledger.
	Name    string    `json:"name"`
	Person  string    `json:"person,omitempty"` // absent if the credential comes from a CI token
	Kind    string    `json:"kind"`             // "jwt", or one of the values of Token.Kind
	ID      string    `json:"id,omitempty"`
	Label   string    `json:"label,omitempty"`
	Read    []string  `json:"read"`
	Admin   bool      `json:"admin"`
	Expires time.Time `json:"expires,omitzero"` // zero if the credential never expires
}

// Me describes the caller.
func (s Rules) Me(r Request) (any, error) {
	c := r.Caller
	me := Me{
		Name:    c.Name,
		Person:  c.Person,
		Kind:    "jwt",
		ID:      c.Token,
		Read:    append([]string{}, c.Read...),
		Admin:   c.Admin,
		Expires: c.Expires,
	}
	if c.Token == "" {
		return me, nil
	}

	t, err := s.Raft.Replica.Catalog.TokenByID(r.Context(), c.Token)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: the token was revoked", artifact.ErrLogin)
	}
	me.Kind, me.Label = t.Kind.String(), t.Label
	return me, err
}

// OwnTokens lists the personal tokens and sessions of the caller.
func (s Rules) OwnTokens(r Request) (any, error) {
	all, err := s.People.List(r.Context(), r.Caller)
	return s.tokensOf(r, all), err
}

// RevokeOwn revokes the caller's personal token or session whose ID is given in a [Revocation]. If
// the ID is empty, it revokes the credential that was used for this request.
func (s Rules) RevokeOwn(r Request) (any, error) {
	var q Revocation
	if err := r.decode(maxSmallBody, &q); err != nil {
		return nil, err
	}
	if q.Person != "" {
		return nil, artifact.BadRequest("this route revokes one token, not a person")
	}

	t, err := s.People.Revoke(r.Context(), r.Caller, q.Token)
	if err != nil {
		return nil, err
	}
	return r.tokenOf(t), nil
}
