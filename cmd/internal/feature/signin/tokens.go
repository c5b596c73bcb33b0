package signin

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/sites"
	"modmirror/replicate/tokens"
)

// Tokens handles the requests that manage tokens.
type Tokens struct {
	Raft    *cluster.RaftLog
	People  *tokens.Tokens
	Expiry  *tokens.Expiry
	Private *private.List
	Centre  *sites.Centre // has the cluster's public key, which is part of an edge's token
}

func (s Tokens) tokenOf(r api.Request, t catalog.Token) api.Token {
	_, name, _ := strings.Cut(t.Holder(), " ")
	return api.Token{
		ID:      t.ID(),
		Name:    name,
		Kind:    t.Kind.String(),
		Owner:   t.Owner,
		Person:  t.Person(),
		Label:   t.Label,
		Read:    append([]string{}, t.Read...),
		Publish: t.Publish,
		Admin:   t.Admin,
		Created: t.Created.Truncate(time.Second),
		By:      cmp.Or(t.By, t.Owner),
		Expires: t.Expires,
		Expired: t.Expired(s.Raft.Replica.Now()),
		Used:    t.Used,
		Edge:    t.Edge,
		Parent:  t.Parent,
		Current: t.Hash == r.Caller.Hash,
	}
}

func (s Tokens) tokensOf(r api.Request, stored []catalog.Token) []api.Token {
	all := []api.Token{}
	for _, t := range stored {
		// Show the rights that the token has under the current access rules. The error is ignored,
		// so that a token that no longer matches any rule is still listed, with no rights.
		t, _ = s.People.Current(t)
		t.Used = s.Expiry.LastUse(t)
		all = append(all, s.tokenOf(r, t))
	}
	return all
}

// List lists the tokens that q selects.
func (s Tokens) List(r api.Request, q api.TokenQuery) ([]api.Token, error) {
	now := s.Raft.Replica.Now()
	kind, person := q.Kind, q.Person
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
		if q.Expiring == "" || s.Expiry.Warns(t, now) {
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

// AddToken creates the token that an [api.TokenRequest] describes.
func (s Tokens) AddToken(r api.Request, q api.TokenRequest) (api.Token, error) {
	q.By = r.Actor(q.By)
	t, err := q.Token(s.Raft.Replica.Now())
	if err != nil {
		return api.Token{}, artifact.BadRequest("%v", err)
	}
	if err := s.checkCreator(r, t); err != nil {
		return api.Token{}, err
	}

	response, err := s.newTokenResponse(r, t)
	if err != nil {
		return api.Token{}, err
	}
	response.Warnings = s.patternWarnings(t)
	return response, s.Raft.Replica.Tokens.AddToken(r.Context(), t)
}

// patternWarnings returns a message for each pattern of t that has no effect, as after a typing error.
func (s Tokens) patternWarnings(t catalog.Token) (all []string) {
	for _, text := range t.Read {
		if p, err := names.Compile(text); err == nil && text != private.All && !s.Private.Serves(p) {
			all = append(all, text+" matches no private modules that this mirror serves")
		}
	}
	for _, text := range t.Publish {
		if !s.Private.TakesUploads(names.StoredPattern(text)) {
			all = append(all, text+" matches no private entry with `uploads: true`")
		}
	}
	return all
}

// EditToken changes the permissions of a CI token, and returns the updated token.
func (s Tokens) EditToken(r api.Request, q api.TokenEdit) (api.Token, error) {
	replica := s.Raft.Replica
	q.By = r.Actor(q.By)
	c, err := q.Command(replica.Now())
	if err != nil {
		return api.Token{}, artifact.BadRequest("%v", err)
	}

	t, err := s.findToken(r, q.Name)
	if err != nil {
		return api.Token{}, err
	}
	if t.Kind != catalog.CI {
		return api.Token{}, artifact.BadRequest("this is a %s token of %s, and has its owner's permissions; "+
			"give the name of a CI token", t.Kind, t.Owner)
	}
	c.Name = t.Name
	if err := c.Edited(t).Check(); err != nil {
		return api.Token{}, err
	}

	if err := replica.Tokens.Edit(r.Context(), c); err != nil {
		return api.Token{}, err
	}
	if t, err = s.findToken(r, c.Name); err != nil {
		return api.Token{}, err
	}

	response := s.tokenOf(r, t)
	response.Warnings = s.patternWarnings(t)
	return response, nil
}

// newTokenResponse builds the response for a created or rotated token. If the token is for an edge,
// the response includes the cluster's public key.
func (s Tokens) newTokenResponse(r api.Request, t catalog.Token) (response api.Token, err error) {
	response = s.tokenOf(r, t)
	if t.Edge {
		response.Key, err = s.Centre.Key(r.Context())
	}
	return response, err
}

// checkCreator forbids creating or rotating an admin token with a personal token, or with a session
// derived from one. Otherwise, a stolen personal token could be turned into permanent access.
func (s Tokens) checkCreator(r api.Request, t catalog.Token) error {
	if !t.Admin || r.Caller.Token == "" {
		return nil
	}

	creator, err := s.Raft.Replica.Catalog.TokenByID(r.Context(), r.Caller.Token)
	if err == nil && creator.Kind == catalog.Session && creator.Parent != "" {
		creator, err = s.Raft.Replica.Catalog.TokenByID(r.Context(), creator.Parent)
	}
	if errors.Is(err, fs.ErrNotExist) || creator.Kind == catalog.Personal {
		return artifact.Rejected("a personal token cannot create or rotate an admin token; " +
			"sign in to the mirror's page, or run the command on a node")
	}
	return err
}

// RotateToken handles an [api.Rotation] and returns the updated token.
func (s Tokens) RotateToken(r api.Request, q api.Rotation) (api.Token, error) {
	old, err := s.findToken(r, q.Name)
	switch {
	case err != nil:
		return api.Token{}, err
	case old.Kind != catalog.CI || old.Name != q.Name:
		// An ID is not accepted, because the client needs the token's name to generate the new
		// secret.
		return api.Token{}, artifact.BadRequest("give the name of a CI token, not an id")
	case q.Overlap < 0 || q.Overlap > int64(api.MaxTokenLifetime/time.Second):
		return api.Token{}, artifact.BadRequest("the overlap is %d seconds; want 0 to 100 years", q.Overlap)
	}

	next := api.TokenRequest{Name: old.Name, Hash: q.Hash, By: r.Actor(q.By)}
	if q.Lifetime != nil {
		next.Lifetime = *q.Lifetime
	} else if !old.Expires.IsZero() {
		next.Lifetime = old.Expires.Unix() - old.Created.Unix()
	}
	t, err := next.Token(s.Raft.Replica.Now())
	if err != nil {
		return api.Token{}, artifact.BadRequest("%v", err)
	}
	t.Read = old.Read
	t.Publish = old.Publish
	t.Admin = old.Admin
	t.Edge = old.Edge

	if err := s.checkCreator(r, t); err != nil {
		return api.Token{}, err
	}
	response, err := s.newTokenResponse(r, t)
	if err != nil {
		return api.Token{}, err
	}
	return response, s.Raft.Replica.Tokens.Rotate(r.Context(), catalog.RotateCommand{Token: t, Overlap: q.Overlap})
}

// findToken looks up a token by name or ID.
func (s Tokens) findToken(r api.Request, nameOrID string) (catalog.Token, error) {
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

// RevokeToken revokes one token, and returns it.
func (s Tokens) RevokeToken(r api.Request, q api.Revocation) (api.Token, error) {
	t, err := s.findToken(r, q.Token)
	if err != nil {
		return api.Token{}, err
	}

	revoked := s.tokenOf(r, t)
	if t.Edge && t.Kind == catalog.CI && !t.Used.IsZero() {
		// A revocation also retires an edge that is gone, so it cannot wait for that edge.
		revoked.Warnings = []string{"edge " + t.Name + " does not confirm the revocation of its own token. " +
			"If it is running and unreachable, " + api.UnreachableEdge + "."}
	}
	if t.Admin {
		ciTokens, err := s.Raft.Replica.Catalog.Tokens(r.Context())
		if err != nil {
			return api.Token{}, err
		}
		others := slices.DeleteFunc(ciTokens, func(o catalog.Token) bool { return o.ID() == t.ID() })
		revoked.Made = madeBy(others, t.Holder())
	}

	if t.Kind != catalog.CI {
		return revoked, s.Raft.Replica.Tokens.RevokeOwned(r.Context(), t.Owner, t.ID(), r.Actor(q.By))
	}
	return revoked, s.Raft.Replica.Tokens.RevokeToken(r.Context(), t.ID(), r.Actor(q.By))
}

// RevokePerson revokes all of a person's tokens and sessions. The name is matched
// case-insensitively, unless that is ambiguous.
func (s Tokens) RevokePerson(r api.Request, q api.Revocation) (api.PersonRevoked, error) {
	if q.Token != "" {
		return api.PersonRevoked{}, artifact.BadRequest("name a token or a person, not both")
	}

	person := personOf(q.Person)
	answer := api.PersonRevoked{Person: person}
	spellings := map[string]bool{} // the stored names that equal person, ignoring case
	var ciTokens []catalog.Token
	err := s.Raft.Replica.Catalog.EachToken(r.Context(), func(t catalog.Token) {
		if strings.EqualFold(t.Person(), person) {
			spellings[t.Person()] = true
		} else if t.Kind == catalog.CI {
			ciTokens = append(ciTokens, t)
			if strings.EqualFold(t.Name, person) {
				answer.SameName = t.Name
			}
		}
	})
	if err != nil {
		return api.PersonRevoked{}, err
	}

	all := slices.Sorted(maps.Keys(spellings))
	switch {
	case len(all) == 1:
		answer.Person = all[0]
	case len(all) > 1 && !spellings[person]:
		return api.PersonRevoked{}, artifact.BadRequest("choose one of %s", strings.Join(all, ", "))
	}

	revoked, err := s.People.RevokePerson(r.Context(), answer.Person, r.Actor(q.By))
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
