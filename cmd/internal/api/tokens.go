package api

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/remote/edge"
	"modmirror/replicate/catalog"
)

// TokenQuery selects tokens. By default it selects the CI tokens, with an extra entry for each
// secret that was replaced by a rotation.
type TokenQuery struct {
	Kind     string `url:"kind" empty:"send"` // ci, personal, session or all
	Person   string `url:"person" empty:"send"`
	Expiring string `url:"expiring"` // if not empty, only tokens that expire soon
}

// TokenRequest is the body of POST /v1/tokens.
type TokenRequest struct {
	Name     string   `json:"name"`
	Hash     string   `json:"hash"` // SHA-256 of the secret, in hexadecimal digits
	Read     []string `json:"read"`
	Publish  []string `json:"publish,omitempty"`
	Admin    bool     `json:"admin"`
	Edge     bool     `json:"edge,omitempty"`
	Lifetime int64    `json:"lifetime"` // in seconds; 0 means the token never expires
	// By identifies the requester in the audit log. It is ignored on the client port, where the
	// caller's token provides the name.
	By string `json:"by"`
}

// Token returns the token that the request describes.
func (q TokenRequest) Token(now time.Time) (catalog.Token, error) {
	t := catalog.Token{Name: q.Name, Admin: q.Admin, Edge: q.Edge, Created: now.UTC().Round(0), By: q.By}
	hash, err := hex.DecodeString(q.Hash)
	if err != nil || len(hash) != len(t.Hash) {
		return t, errors.New("the hash of the token must be a SHA-256, as 64 hexadecimal digits")
	}
	copy(t.Hash[:], hash)

	if t.Read, err = normalizePatterns(q.Read); err != nil {
		return t, err
	}
	if t.Publish, err = normalizePatterns(q.Publish); err != nil {
		return t, err
	}

	if q.Lifetime < 0 || q.Lifetime > int64(MaxTokenLifetime/time.Second) {
		return t, fmt.Errorf("the lifetime is %d seconds; want 0 for no expiry, or up to 100 years", q.Lifetime)
	}
	if q.Lifetime > 0 {
		t.Expires = now.Add(time.Duration(q.Lifetime) * time.Second).UTC().Truncate(time.Second)
	}
	return t, t.Check()
}

// NewSecret generates a secret for the named CI token, and returns it with its hash for a request.
func NewSecret(name string) (secret, hash string) {
	t := catalog.Token{Name: name}
	secret = t.NewSecret()
	return secret, hex.EncodeToString(t.Hash[:])
}

// normalizePatterns returns the patterns to store. They have no suffix such as "/...".
func normalizePatterns(texts []string) (patterns []string, err error) {
	for _, text := range texts {
		p, err := names.ParsePattern(text)
		if err != nil {
			return nil, fmt.Errorf("pattern %v", err)
		}
		patterns = append(patterns, p.String())
	}
	return patterns, nil
}

// MaxTokenLifetime is the longest lifetime of a token that expires.
const MaxTokenLifetime = 100 * 365 * 24 * time.Hour

// TokenEdit is the body of POST /v1/tokens/edit. A nil list stays as it is, and an empty one is cleared.
type TokenEdit struct {
	Name    string    `json:"name"`
	Read    *[]string `json:"read,omitempty"`
	Publish *[]string `json:"publish,omitempty"`
	By      string    `json:"by"`
}

// Command returns the command that makes the edit.
func (q TokenEdit) Command(now time.Time) (c catalog.EditCommand, err error) {
	c = catalog.EditCommand{Name: q.Name, KeepsRead: q.Read == nil, KeepsPublish: q.Publish == nil, At: now, By: q.By}
	if c.KeepsRead && c.KeepsPublish {
		return c, errors.New(`set "read" or "publish"`)
	}

	if !c.KeepsRead {
		c.Read, err = normalizePatterns(*q.Read)
	}
	if err == nil && !c.KeepsPublish {
		c.Publish, err = normalizePatterns(*q.Publish)
	}
	return c, err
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
	Publish []string  `json:"publish,omitempty"`
	Admin   bool      `json:"admin"`
	Edge    bool      `json:"edge,omitempty"`
	Created time.Time `json:"created"`
	By      string    `json:"by"`
	Expires time.Time `json:"expires,omitzero"` // zero if the token never expires
	Expired bool      `json:"expired"`
	Used    time.Time `json:"used,omitzero"`     // day of last use; zero if never used
	Current bool      `json:"current,omitempty"` // this request was made with the token

	Warnings []string `json:"warnings,omitempty"` // set only when a token is created, edited or revoked
	// Key is the cluster's public key. It is set only when an edge's token is created or rotated.
	Key string `json:"key,omitempty"`
	// Made is like [PersonRevoked.Made], for the holder of an admin token. Only a revocation sets it.
	Made []string `json:"made,omitempty"`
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
	Person  string  `json:"person"`
	Revoked []Token `json:"revoked"`
	// Made lists the CI tokens that the person created or rotated. They remain valid, although the
	// person may know their secrets.
	Made []string `json:"made"`
	// SameName is a CI token that has the person's name. It remains valid, as do its logins.
	SameName string `json:"sameName,omitempty"`

	Confirmation
}

// Me is the response body of GET /v1/me. It describes the caller's credential.
type Me struct {
	// Name is the caller's name as it appears in the audit log and the ledger.
	Name    string    `json:"name"`
	Person  string    `json:"person,omitempty"` // absent if the credential comes from a CI token
	Kind    string    `json:"kind"`             // "jwt", or one of the values of Token.Kind
	ID      string    `json:"id,omitempty"`
	Label   string    `json:"label,omitempty"`
	Read    []string  `json:"read"`
	Publish []string  `json:"publish,omitempty"`
	Admin   bool      `json:"admin"`
	Expires time.Time `json:"expires,omitzero"` // zero if the credential never expires
}

// ShownKind returns the kind for people. It tells admin and edge tokens from the other CI tokens.
func (t Token) ShownKind() string {
	kind := cmp.Or(t.Kind, "ci")
	switch {
	case kind == "ci" && t.Admin:
		return "admin"
	case kind == "ci" && t.Edge:
		return "edge"
	}
	return kind
}
