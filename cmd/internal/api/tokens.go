package api

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/remote/edge"
	"modmirror/replicate/catalog"
)

// TokenRequest is the body of POST /v1/tokens.
type TokenRequest struct {
	Name     string   `json:"name"`
	Hash     string   `json:"hash"` // SHA-256 of the secret, in hexadecimal digits
	Read     []string `json:"read"`
	Admin    bool     `json:"admin"`
	Edge     bool     `json:"edge,omitempty"`
	Lifetime int64    `json:"lifetime"` // in seconds; 0 means the token never expires
	// By identifies the requester in the audit log. It is ignored on the client port, where the
	// caller's token provides the name.
	By string `json:"by"`
}

// Rotation is the body of POST /v1/tokens/rotate.
type Rotation struct {
	Name string `json:"name"`
	Hash string `json:"hash"` // hex-encoded SHA-256 of the new secret
	// Lifetime is in seconds, and 0 means no expiry. If it is nil, the new secret gets the same
	// lifetime as the old one.
	Lifetime *int64 `json:"lifetime"`
	Overlap  int64  `json:"overlap"` // seconds for which the former secret stays valid
	By       string `json:"by"`
}

// Revocation is the body of POST /v1/tokens/revoke and /v1/me/tokens/revoke.
type Revocation struct {
	Token string `json:"token"` // name or id
	// Person can be set instead of Token to revoke all of a person's tokens. The response is then a
	// [PersonRevoked].
	Person string `json:"person,omitempty"`
	By     string `json:"by"`
}

// Token is the API representation of a token. It never includes the secret.
type Token struct {
	ID string `json:"id"`
	// Name is the name of a CI token. For other kinds, it is the owner without the "person " or
	// "token " prefix.
	Name    string    `json:"name"`
	Kind    string    `json:"kind"` // ci, personal, session or rotated
	Owner   string    `json:"owner,omitempty"`
	Person  string    `json:"person,omitempty"`
	Label   string    `json:"label,omitempty"`
	Parent  string    `json:"parent,omitempty"` // ID of a token that must stay valid for this token to work
	Read    []string  `json:"read"`
	Admin   bool      `json:"admin"`
	Edge    bool      `json:"edge,omitempty"`
	Created time.Time `json:"created"`
	By      string    `json:"by"`
	Expires time.Time `json:"expires,omitzero"` // zero if the token never expires
	Expired bool      `json:"expired"`
	Used    time.Time `json:"used,omitzero"`     // day of last use; zero if never used
	Current bool      `json:"current,omitempty"` // this request was made with the token

	Warnings []string `json:"warnings,omitempty"` // set only when a token is created
	// Key is the cluster's public key. It is set only when an edge's token is created or rotated.
	Key string `json:"key,omitempty"`
	Confirmation
}

// WithKey returns the token string to hand to the user. This is the secret itself or, for an edge,
// the secret combined with the cluster's public key.
func (t Token) WithKey(secret string) string {
	if t.Key == "" {
		return secret
	}
	return edge.FormatToken(secret, t.Key)
}

// PersonRevoked is the response to a request to revoke all of a person's tokens.
type PersonRevoked struct {
	Person  string   `json:"person"`
	Revoked []*Token `json:"revoked"`
	// Made lists the CI tokens that the person created or rotated. They remain valid, although the
	// person may know their secrets.
	Made []string `json:"made"`

	Confirmation
}

func (r Request) tokenOf(t catalog.Token) *Token {
	_, name, _ := strings.Cut(t.Holder(), " ")
	return &Token{
		ID:      t.ID(),
		Name:    name,
		Kind:    t.Kind.String(),
		Owner:   t.Owner,
		Person:  t.Person(),
		Label:   t.Label,
		Read:    append([]string{}, t.Read...),
		Admin:   t.Admin,
		Created: t.Created.Truncate(time.Second),
		By:      cmp.Or(t.By, t.Owner),
		Expires: t.Expires,
		Expired: t.Expired(time.Now()),
		Used:    t.Used,
		Edge:    t.Edge,
		Parent:  t.Parent,
		Current: t.Hash == r.Caller.Hash,
	}
}

func (s Rules) tokensOf(r Request, stored []catalog.Token) []*Token {
	all := []*Token{}
	for _, t := range stored {
		// Show the rights that the token has under the current access rules. The error is ignored,
		// so that a token that no longer matches any rule is still listed, with no rights.
		t, _ = s.People.Current(t)
		all = append(all, r.tokenOf(t))
	}
	return all
}

// Tokens lists tokens. By default it lists the CI tokens, with an extra entry for each secret that
// was replaced by a rotation. These query parameters select other tokens:
//
//	kind=ci|personal|session|all  person=alice@example.com  expiring=1
func (s Rules) Tokens(r Request) (any, error) {
	now := time.Now()
	query := r.URL.Query()
	kind := query.Get("kind")
	person := query.Get("person")
	expiring := query.Get("expiring") != ""
	if person != "" {
		kind = cmp.Or(kind, "all")
		person = personOf(person)
	}
	kind = cmp.Or(kind, "ci")
	if !slices.Contains([]string{"ci", "personal", "session", "all"}, kind) {
		return nil, artifact.BadRequest("kind %.100q: want ci, personal, session or all", kind)
	}

	var found []catalog.Token
	err := s.Raft.Replica.Catalog.EachToken(r.Context(), func(t catalog.Token) {
		isOfKind := kind == t.Kind.String() || kind == "ci" && t.Kind == catalog.Rotated
		if kind != "all" && !isOfKind {
			return
		}
		if person != "" && !strings.EqualFold(person, t.Person()) {
			return
		}
		if !expiring || s.Expiry.Warns(t, now) {
			found = append(found, t)
		}
	})

	slices.SortStableFunc(found, func(a, b catalog.Token) int {
		return cmp.Or(strings.Compare(a.Holder(), b.Holder()), cmp.Compare(a.Kind, b.Kind),
			a.Created.Compare(b.Created))
	})
	return s.tokensOf(r, found), err
}

// personOf normalizes a person's name, which may be written as in token listings or as the identity
// provider reports it.
func personOf(text string) string {
	text = strings.TrimPrefix(text, catalog.OwnerOf(""))
	if catalog.IsPersonName(text) {
		return text
	}
	return catalog.PersonName(text)
}

// AddToken creates the token that a [TokenRequest] describes.
func (s Rules) AddToken(r Request) (any, error) {
	var q TokenRequest
	if err := r.decode(maxBody, &q); err != nil {
		return nil, err
	}

	q.By = r.actor(q.By)
	t, err := q.Token(time.Now())
	if err != nil {
		return nil, badRequest(err)
	}
	if err := s.checkCreator(r, t); err != nil {
		return nil, err
	}

	response, err := s.newTokenResponse(r, t)
	if err != nil {
		return nil, err
	}
	for _, text := range t.Read {
		if p, err := names.Compile(text); err == nil && text != private.All && !s.Private.Serves(p) {
			response.Warnings = append(response.Warnings, text+" matches no private modules that this mirror serves")
		}
	}
	return response, s.Raft.Replica.Tokens.AddToken(r.Context(), t)
}

// newTokenResponse builds the response for a created or rotated token. If the token is for an edge,
// the response includes the cluster's public key.
func (s Rules) newTokenResponse(r Request, t catalog.Token) (response *Token, err error) {
	response = r.tokenOf(t)
	if t.Edge {
		response.Key, err = s.Centre.Key(r.Context())
	}
	return response, err
}

// checkCreator forbids creating or rotating an admin token with a personal token, or with a session
// derived from one. Otherwise, a stolen personal token could be turned into permanent access.
func (s Rules) checkCreator(r Request, t catalog.Token) error {
	if !t.Admin || r.Caller.Token == "" {
		return nil
	}

	creator, err := s.Raft.Replica.Catalog.TokenByID(r.Context(), r.Caller.Token)
	if err == nil && creator.Kind == catalog.Session && creator.Parent != "" {
		creator, err = s.Raft.Replica.Catalog.TokenByID(r.Context(), creator.Parent)
	}
	if errors.Is(err, fs.ErrNotExist) || creator.Kind == catalog.Personal {
		return fmt.Errorf("a personal token cannot make or rotate an admin token; "+
			"sign in to the mirror's page, or run the command on a node: %w", artifact.ErrPolicy)
	}
	return err
}

// RotateToken handles a [Rotation] and returns the updated token.
func (s Rules) RotateToken(r Request) (any, error) {
	var q Rotation
	if err := r.decode(maxSmallBody, &q); err != nil {
		return nil, err
	}

	old, err := s.findToken(r, q.Name)
	switch {
	case err != nil:
		return nil, err
	case old.Kind != catalog.CI || old.Name != q.Name:
		// An ID is not accepted, because the client needs the token's name to generate the new
		// secret.
		return nil, artifact.BadRequest("give the name of a CI token, not an id")
	case q.Overlap < 0 || q.Overlap > int64(MaxTokenLifetime/time.Second):
		return nil, artifact.BadRequest("the overlap is %d seconds; want 0 to 100 years", q.Overlap)
	}

	next := TokenRequest{Name: old.Name, Hash: q.Hash, By: r.actor(q.By)}
	if q.Lifetime != nil {
		next.Lifetime = *q.Lifetime
	} else if !old.Expires.IsZero() {
		next.Lifetime = old.Expires.Unix() - old.Created.Unix()
	}
	t, err := next.Token(time.Now())
	if err != nil {
		return nil, badRequest(err)
	}
	t.Read = old.Read
	t.Admin = old.Admin
	t.Edge = old.Edge

	if err := s.checkCreator(r, t); err != nil {
		return nil, err
	}
	response, err := s.newTokenResponse(r, t)
	if err != nil {
		return nil, err
	}
	return response, s.Raft.Replica.Tokens.Rotate(r.Context(), catalog.RotateCommand{Token: t, Overlap: q.Overlap})
}

// findToken looks up a token by name or ID.
func (s Rules) findToken(r Request, nameOrID string) (catalog.Token, error) {
	for _, id := range []string{catalog.TokenID(nameOrID), nameOrID} {
		if t, err := s.Raft.Replica.Catalog.TokenByID(r.Context(), id); !errors.Is(err, fs.ErrNotExist) {
			return t, err
		}
	}

	hint := "see modmirror token list"
	if strings.Contains(nameOrID, "@") {
		hint = "for a person, use --person"
	}
	return catalog.Token{}, artifact.Rejected("there is no token %.100q; %s", nameOrID, hint)
}

// RevokeToken handles a [Revocation]. It returns the revoked token, or a [PersonRevoked] if the
// request names a person.
func (s Rules) RevokeToken(r Request) (any, error) {
	var q Revocation
	if err := r.decode(maxSmallBody, &q); err != nil {
		return nil, err
	}
	switch {
	case q.Person != "" && q.Token != "":
		return nil, artifact.BadRequest("name a token or a person, not both")
	case q.Person != "":
		return s.revokePerson(r, personOf(q.Person), r.actor(q.By))
	}

	t, err := s.findToken(r, q.Token)
	switch {
	case err != nil:
		return nil, err
	case t.Kind != catalog.CI:
		return r.tokenOf(t), s.Raft.Replica.Tokens.RevokeOwned(r.Context(), t.Owner, t.ID(), r.actor(q.By))
	}
	return r.tokenOf(t), s.Raft.Replica.Tokens.RevokeToken(r.Context(), t.ID(), r.actor(q.By))
}

// revokePerson revokes all of a person's tokens and sessions. The name is matched
// case-insensitively, unless that is ambiguous.
func (s Rules) revokePerson(r Request, person, by string) (any, error) {
	answer := &PersonRevoked{Person: person}
	spellings := map[string]bool{} // the stored names that equal person, ignoring case
	var ciTokens []catalog.Token
	err := s.Raft.Replica.Catalog.EachToken(r.Context(), func(t catalog.Token) {
		if strings.EqualFold(t.Person(), person) {
			spellings[t.Person()] = true
		} else if t.Kind == catalog.CI {
			ciTokens = append(ciTokens, t)
		}
	})
	if err != nil {
		return nil, err
	}

	all := slices.Sorted(maps.Keys(spellings))
	switch {
	case len(all) == 1:
		answer.Person = all[0]
	case len(all) > 1 && !spellings[person]:
		return nil, artifact.BadRequest("choose one of %s", strings.Join(all, ", "))
	}

	revoked, err := s.People.RevokePerson(r.Context(), answer.Person, by)
	answer.Revoked = s.tokensOf(r, revoked)
	answer.Made = madeBy(ciTokens, catalog.OwnerOf(person))
	return answer, err
}

// madeBy returns the names of the tokens that actor has created or rotated. The search is
// transitive: if actor created token A, and A was used to create token B, it returns both.
func madeBy(all []catalog.Token, actor string) []string {
	tokenNames := []string{}
	for actors := []string{actor}; len(actors) > 0; actors = actors[1:] {
		for _, t := range all {
			if strings.EqualFold(t.By, actors[0]) && !slices.Contains(tokenNames, t.Name) {
				tokenNames = append(tokenNames, t.Name)
				actors = append(actors, t.Holder())
			}
		}
	}
	slices.Sort(tokenNames)
	return tokenNames
}

// Token returns the token that the request describes.
func (q TokenRequest) Token(now time.Time) (catalog.Token, error) {
	t := catalog.Token{Name: q.Name, Admin: q.Admin, Edge: q.Edge, Created: now.UTC().Round(0), By: q.By}
	hash, err := hex.DecodeString(q.Hash)
	if err != nil || len(hash) != len(t.Hash) {
		return t, errors.New("the hash of the token must be a SHA-256, as 64 hexadecimal digits")
	}
	copy(t.Hash[:], hash)

	for _, text := range q.Read {
		p, err := names.ParsePattern(text)
		if err != nil {
			return t, fmt.Errorf("pattern %v", err)
		}
		// Store the normalized pattern, because older nodes misread a suffix such as "/...".
		t.Read = append(t.Read, p.String())
	}

	if q.Lifetime < 0 || q.Lifetime > int64(MaxTokenLifetime/time.Second) {
		return t, fmt.Errorf("the lifetime is %d seconds; want 0 for no expiry, or up to 100 years", q.Lifetime)
	}
	if q.Lifetime > 0 {
		t.Expires = now.Add(time.Duration(q.Lifetime) * time.Second).UTC().Truncate(time.Second)
	}
	return t, t.Check()
}

// MaxTokenLifetime is the longest lifetime of a token that expires.
const MaxTokenLifetime = 100 * 365 * 24 * time.Hour
