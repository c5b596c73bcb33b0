// Package tokens issues, lists and revokes users' sessions and personal tokens.
//
// Signing in at the identity provider creates a session, which can create personal tokens with the
// same rights. Pasting an existing token into the sign-in page also creates a session, but that
// session and every token created from it expire no later than the pasted token. Only the provider
// can therefore extend a person's access.
//
// The catalog enforces these rules when it applies a command, so a request that was authorized just
// before a revocation cannot take effect after it. All error messages are written for the end user.
package tokens

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

// Default lifetimes.
const (
	DefaultLifetime = 30 * 24 * time.Hour // applies to personal tokens
	DefaultMax      = 90 * 24 * time.Hour
	DefaultSession  = 12 * time.Hour

	// DefaultMaxSSO replaces DefaultMax for a person from the identity provider. It is short, because
	// the mirror learns only at a sign-in that the person has left a group or the company.
	DefaultMaxSSO = 7 * 24 * time.Hour
)

// commitTimeout limits how long a request waits for a leader. It is short because a person is
// waiting for the response.
const commitTimeout = 8 * time.Second

// Catalog reads and commits tokens. A replicate.Tokens implements it.
type Catalog interface {
	Now() time.Time // returns the cluster time
	TokenOf(ctx context.Context, secret string) (catalog.Token, error)
	TokenByID(ctx context.Context, id string) (catalog.Token, error)
	OwnedTokens(ctx context.Context, owner string) ([]catalog.Token, error)
	IsRevoked(ctx context.Context, hash [sha256.Size]byte) (bool, error)
	Revoked(ctx context.Context) (catalog.Revocations, error)
	LastAudit(ctx context.Context, f catalog.AuditFilter) (catalog.Audit, error)
	Issue(ctx context.Context, c catalog.IssueCommand) error
	RevokeOwned(ctx context.Context, owner, id, by string) error
}

// Config configures Tokens.
type Config struct {
	Catalog Catalog
	Sync    func(context.Context) error // waits until Catalog has all committed entries
	Max     time.Duration               // maximum lifetime of a personal token; see [Tokens.Lifetimes]
	Session time.Duration               // lifetime of a session; defaults to DefaultSession
	Log     *slog.Logger                // if nil, nothing is logged

	// AllApplied implements [Tokens.AllApplied].
	AllApplied func(context.Context) bool
	// Audit commits an entry to the audit log, unless the log has an identical one.
	Audit func(context.Context, catalog.Audit) error

	// Limit reduces a person's rights to those that the current sign-in rules grant. It returns an
	// error if the rules no longer admit the person. If Limit is nil, rights are not reduced.
	Limit func(auth.Reader) (auth.Reader, error)
}

// Tokens manages the sessions and personal tokens of a cluster. Its errors match
// [artifact.ErrUnavailable] if there is no quorum or the feature level is below 9 (which introduced
// these tokens), and [artifact.ErrPolicy] if a request is refused.
type Tokens struct {
	config Config
	syncer syncer
}

// New returns a Tokens, using defaults for the unset fields of c.
func New(c Config) *Tokens {
	c.Session = min(cmp.Or(c.Session, DefaultSession), cmp.Or(c.Max, DefaultMax))
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return &Tokens{config: c, syncer: syncer{sync: c.Sync, lock: make(task.Semaphore, 1)}}
}

// Lifetimes returns the default and maximum lifetimes of a personal token of r. Unless Config.Max is
// set, the maximum is DefaultMaxSSO for a person, and DefaultMax for the holder of a CI token.
func (s *Tokens) Lifetimes(r *auth.Reader) (standard, longest time.Duration) {
	longest = cmp.Or(s.config.Max, DefaultMax)
	if r.Person != "" {
		longest = cmp.Or(s.config.Max, DefaultMaxSSO)
	}
	return min(DefaultLifetime, longest), longest
}

// ReaderOf returns the identity and the rights of a client that presents t.
func ReaderOf(t catalog.Token) auth.Reader {
	return auth.Reader{
		Name:    t.Holder(),
		Person:  t.Person(),
		Session: t.Kind == catalog.Session,
		Read:    t.Read,
		Publish: t.Publish,
		Admin:   t.Admin,
		Edge:    t.Edge,
		Expires: t.Expires,
		Used:    t.Used,
		Token:   t.ID(),
		Hash:    t.Hash,
	}
}

// Current returns t with its rights reduced to those that the sign-in rules grant. If the rules no
// longer admit its owner, it returns t without rights, and an error. The stored rights are not
// changed, so fixing a mistaken rule restores all affected tokens.
func (s *Tokens) Current(t catalog.Token) (catalog.Token, error) {
	if t.Person() == "" || s.config.Limit == nil {
		return t, nil
	}

	r, err := s.config.Limit(auth.Reader{
		Person: t.Person(), Read: t.Read, Publish: t.Publish, Admin: t.Admin, Claims: t.Claims,
	})
	t.Read = r.Read
	t.Publish = r.Publish
	t.Admin = r.Admin
	return t, err
}

// Identity is a person whom the identity provider has authenticated.
type Identity struct {
	Name    string // the person's unescaped name, such as an email address
	Read    []string
	Publish []string
	Admin   bool
	Claims  string    // see [auth.Reader]
	Began   time.Time // when the sign-in began; defaults to the current time
}

// SignIn creates a session for the given person. Any rights that the person no longer has are also
// removed from their existing tokens.
func (s *Tokens) SignIn(ctx context.Context, id Identity, label string) (secret string, t catalog.Token, err error) {
	secret, hash := catalog.NewSessionSecret()
	t = s.newToken(catalog.Session, hash, label, s.config.Session)
	t.Owner = catalog.OwnerOf(catalog.PersonName(id.Name))
	t.Admin = id.Admin
	t.Read = slices.Compact(slices.Sorted(slices.Values(id.Read)))
	t.Publish = slices.Compact(slices.Sorted(slices.Values(id.Publish)))
	t.Claims = id.Claims

	if len(strings.Join(t.Read, ",")) > catalog.MaxOwnedRead || len(t.Claims) > catalog.MaxClaims {
		s.config.Log.Warn("a person has too many groups to sign in", "owner", t.Owner, "rights", len(t.Read))
		return "", catalog.Token{}, artifact.Rejected("%s has too many groups: %d permissions do not fit into a token; the operator "+
			"can filter the groups at the provider, or add a rule that reads a common prefix", id.Name, len(t.Read))
	}

	began := cmp.Or(id.Began, t.Created)
	if t, err = s.commit(ctx, catalog.IssueCommand{Token: t, Began: began}); err != nil {
		return "", catalog.Token{}, err
	}

	// Only after the commit is this node sure to have each earlier cancellation.
	if err := s.endIfCancelled(ctx, t, began); err != nil {
		return "", catalog.Token{}, err
	}
	return secret, t, nil
}

// Deny revokes the tokens of a person who can authenticate at the identity provider but no longer
// has any rights here. The name argument corresponds to [Identity.Name].
func (s *Tokens) Deny(ctx context.Context, name string) error {
	owner := catalog.OwnerOf(catalog.PersonName(name))
	all, err := s.config.Catalog.OwnedTokens(ctx, owner)
	if err != nil || len(all) == 0 {
		return err
	}
	return s.revoke(ctx, owner, everyToken, owner)
}

// Session returns a new session for a user who signed in by pasting a token.
func (s *Tokens) Session(ctx context.Context, r *auth.Reader,
	label string) (secret string, t catalog.Token, err error) {
	secret, hash := catalog.NewSessionSecret()
	t, err = s.derive(ctx, r, s.newToken(catalog.Session, hash, label, s.config.Session))
	return secret, t, err
}

// EndSession revokes the session with the given secret, if there is one. It also finds a session that
// the sign-in rules refuse at the moment, which a later change of the rules would make valid again.
func (s *Tokens) EndSession(ctx context.Context, secret string) error {
	if !catalog.IsSessionSecret(secret) {
		return nil
	}

	t, err := s.config.Catalog.TokenOf(ctx, secret)
	if errors.Is(err, fs.ErrNotExist) { // another node may just have made it
		if _, err := s.CatchUp(ctx, secret); err != nil {
			return err
		}
		t, err = s.config.Catalog.TokenOf(ctx, secret)
	}

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	return s.revoke(ctx, t.Owner, t.ID(), t.Owner)
}

// Request holds the parameters for a new personal token.
type Request struct {
	Hash     [sha256.Size]byte // from [catalog.NewPersonalSecret]
	Label    string
	Lifetime time.Duration // zero means the default; capped at the maximum of [Tokens.Lifetimes]
}

// Issue returns a new personal token with the rights of r. A repeated request returns the same
// token, or an error if that was revoked meanwhile. After an error, the caller must not reveal the
// secret, because the audit log may lack the token.
func (s *Tokens) Issue(ctx context.Context, r *auth.Reader, req Request) (catalog.Token, error) {
	isRevoked, err := s.config.Catalog.IsRevoked(ctx, req.Hash)
	if err != nil {
		return catalog.Token{}, err
	}
	if isRevoked {
		return catalog.Token{}, artifact.Rejected("this request was sent before, and its token has since been revoked")
	}

	standard, longest := s.Lifetimes(r)
	if req.Lifetime <= 0 {
		req.Lifetime = standard
	}

	// A client that disconnects must not get a token without its audit entry.
	ctx = context.WithoutCancel(ctx)
	t, err := s.derive(ctx, r, s.newToken(catalog.Personal, req.Hash, req.Label, min(req.Lifetime, longest)))
	if err != nil {
		return catalog.Token{}, err
	}
	if t.Admin {
		return t, s.auditAdminToken(ctx, t)
	}
	return t, nil
}

// auditAdminToken records a personal token with the admin role. The entry depends only on the stored
// token, so a repeated request adds no second one.
func (s *Tokens) auditAdminToken(ctx context.Context, t catalog.Token) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()

	reason := fmt.Sprintf("personal token %s %q with the admin role, expires %s",
		t.ID(), t.Label, t.Expires.UTC().Format(time.RFC3339))
	entry := catalog.Audit{Time: t.Created, Actor: t.Owner, Action: catalog.ActionTokenAdd, Reason: reason}
	return explain(s.config.Audit(ctx, entry), "the audit log cannot record a token with the admin role now; try again")
}

// Now returns the cluster time, by which tokens are created and expire.
func (s *Tokens) Now() time.Time { return s.config.Catalog.Now() }

func (s *Tokens) newToken(kind catalog.TokenKind, hash [sha256.Size]byte, label string,
	lifetime time.Duration) catalog.Token {
	now := s.Now()
	return catalog.Token{
		Kind:    kind,
		Hash:    hash,
		Label:   catalog.Label(label),
		Created: now,
		Expires: now.Add(lifetime).Truncate(time.Second),
	}
}

// derive issues t, which inherits the owner and rights of the token that r authenticated with.
func (s *Tokens) derive(ctx context.Context, r *auth.Reader, t catalog.Token) (catalog.Token, error) {
	if r.Token == "" {
		return catalog.Token{}, artifact.Rejected("a JWT cannot sign in or make tokens; use a token of this mirror")
	}
	t.Admin = r.Admin
	return s.commit(ctx, catalog.IssueCommand{Token: t, From: r.Token, FromHash: r.Hash, Began: t.Created})
}

// commit issues a token, and returns it with the rights that it currently has.
func (s *Tokens) commit(ctx context.Context, c catalog.IssueCommand) (catalog.Token, error) {
	commitCtx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	if err := s.config.Catalog.Issue(commitCtx, c); err != nil {
		return catalog.Token{}, explain(err, "no new token or session can be made now; existing ones keep working")
	}

	t, err := s.config.Catalog.TokenByID(ctx, c.Token.ID())
	if errors.Is(err, fs.ErrNotExist) {
		return t, artifact.Rejected("the new token was revoked at once")
	}
	if err != nil {
		return t, err
	}
	s.config.Log.Info("a token is issued", "kind", t.Kind.String(), "owner", t.Owner, "id", t.ID(), "admin", t.Admin,
		"expires", t.Expires)

	// Current fails only if the sign-in rules no longer admit the owner. Ignore that error here,
	// because the client gets it when it first uses the token.
	t, _ = s.Current(t)
	return t, nil
}

// explain prefixes a commit error with a description of what the failure means for the user.
func explain(err error, consequence string) error {
	switch {
	case errors.Is(err, artifact.ErrNoQuorum), errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%s: %w", consequence, artifact.ErrNoQuorum)
	case errors.Is(err, artifact.ErrUnavailable):
		return fmt.Errorf("%s: %w", consequence, err)
	}
	return err
}

// List returns the personal tokens and sessions that belong to r, oldest first.
func (s *Tokens) List(ctx context.Context, r *auth.Reader) ([]catalog.Token, error) {
	// A client that authenticated with a JWT owns no tokens, even if its name equals a token
	// owner's name.
	if r.Token == "" {
		return nil, nil
	}
	all, err := s.config.Catalog.OwnedTokens(ctx, r.Name)
	return slices.DeleteFunc(all, func(t catalog.Token) bool { return t.Kind == catalog.Rotated }), err
}

// Revoke revokes one of the tokens that List returns, and all tokens derived from it. An empty id
// means the token that r authenticated with.
func (s *Tokens) Revoke(ctx context.Context, r *auth.Reader, id string) (catalog.Token, error) {
	all, err := s.List(ctx, r)
	if err != nil {
		return catalog.Token{}, err
	}

	id = cmp.Or(id, r.Token)
	i := slices.IndexFunc(all, func(t catalog.Token) bool { return t.ID() == id })
	switch {
	case i >= 0:
		return all[i], s.revoke(ctx, r.Name, id, r.Name)
	case id == r.Token:
		return catalog.Token{}, artifact.Rejected("%s is not a personal token, so only an admin can revoke it", r.Name)
	}
	return catalog.Token{}, artifact.Rejected("%s has no token %.100q; see modmirror token list", r.Name, id)
}

// AllApplied waits briefly, and reports whether all nodes have applied the revocations so far.
func (s *Tokens) AllApplied(ctx context.Context) bool { return s.config.AllApplied(ctx) }

// everyToken is passed instead of a token id to revoke all of an owner's tokens.
const everyToken = ""

const notRevoked = "the revocation is not in force; try again later"

func (s *Tokens) revoke(ctx context.Context, owner, id, by string) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()

	err := s.config.Catalog.RevokeOwned(ctx, owner, id, by)
	if errors.Is(err, fs.ErrNotExist) { // a concurrent request has already revoked it
		return nil
	}
	return explain(err, notRevoked)
}
