// Package sites distributes one cluster's rules (its policy, removals, blocks and so on) to other
// clusters. Every node can act in both roles:
//
//	Centre  collects the cluster's rules, filters them for a reader, and signs them
//	Site    adopts signed rules, as an edge or the importer of a bundle
//
// Package rules defines the signed format. Transport between the two roles is left to the caller.
//
// Promises:
//
//   - The rules for a reader never reveal a feed's URL, or a private module that it may not read.
//   - A node refuses to sign if it knows that another node has newer rules.
//   - Older rules never replace newer ones.
//   - A site enforces rules as soon as it receives them, even if it cannot commit them.
//   - Adopting rules never undoes a removal that an operator has made at the site.
package sites

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// CentreConfig configures a [Centre]. All fields are required.
type CentreConfig struct {
	Host         Host
	Replica      *replicate.Node
	Feeds        *advisory.Feeds
	Private      *private.List
	RequireLogin bool
	Databases    []string // verifier keys of the public checksum databases
	NoBlocks     bool     // this node ignores malware blocks
}

// Host is the node on which a [Centre] runs.
type Host interface {
	// Sync waits until this node has applied all committed log entries.
	Sync(context.Context) error
	// CheckCurrent returns an error if this node knows that its rules are out of date.
	CheckCurrent(context.Context) error
	// IsPrivate reports whether a module is private, even if it has since been dropped from the
	// configured list of private modules.
	IsPrivate(modulePath string) bool
	// AliasOf returns the path of the repository that a stored private version was read from, or
	// "".
	AliasOf(context.Context, module.Version) string
}

// Centre collects and signs a cluster's rules for other sites. It is safe for concurrent use.
type Centre struct {
	config CentreConfig

	mu   sync.Mutex
	last *collection // guarded by mu; nil before the first use
}

// NewCentre returns a Centre. It does no work until it is used.
func NewCentre(c CentreConfig) *Centre { return &Centre{config: c} }

// Key returns the cluster's verifier key, generating a key pair if there is none. It requires a
// quorum, so that it never returns a key that has been replaced.
func (c *Centre) Key(ctx context.Context) (verifier string, err error) {
	if err := c.config.Host.Sync(ctx); err != nil {
		return "", err
	}
	key, _, err := c.ensureKey(ctx)
	return key.Verifier, err
}

// ReplaceKey generates a new signing key, and returns its verifier key. by identifies who requested
// the change.
func (c *Centre) ReplaceKey(ctx context.Context, by string) (verifier string, err error) {
	if err := c.config.Host.Sync(ctx); err != nil {
		return "", err
	}
	old, _, err := c.config.Replica.Sites.SigningKey(ctx)
	if err != nil {
		return "", err
	}

	if verifier, err = c.makeKey(ctx, old.Verifier, by); err != nil {
		return "", err
	}
	if old.Verifier != "" {
		// The key is replaced even if this fails. Copies of the catalog then order the keys by their times.
		retire := catalog.RetireKeyCommand(old.Verifier, c.config.Replica.Now(), by)
		_ = c.config.Replica.Proposer.AuditWith(ctx, retire.Audit, retire.Facts)
	}
	return verifier, nil
}

// ensureKey returns the signing key and the catalog position at which it was read. If the cluster
// has no key yet, it generates one.
func (c *Centre) ensureKey(ctx context.Context) (catalog.SigningKey, catalog.Position, error) {
	key, at, err := c.config.Replica.Sites.SigningKey(ctx)
	if err != nil || key.Verifier != "" {
		return key, at, err
	}

	_, err = c.makeKey(ctx, "", "modmirror")
	if errors.Is(err, artifact.ErrStale) { // another request has made a key meanwhile
		err = c.config.Host.Sync(ctx)
	}
	if err != nil {
		return key, at, err
	}
	return c.config.Replica.Sites.SigningKey(ctx)
}

func (c *Centre) makeKey(ctx context.Context, replaces, by string) (verifier string, err error) {
	cmd := catalog.SigningKeyCommand{Replaces: replaces, Time: c.config.Replica.Now(), By: by}
	cmd.Signer, cmd.Verifier, err = rules.NewKey()
	if err == nil {
		err = c.config.Replica.Sites.SetKey(ctx, cmd)
	}
	if err != nil {
		return "", fmt.Errorf("make a signing key: %w", err)
	}
	return cmd.Verifier, nil
}

// Sign returns a signed [rules.Statement] that contains the SHA-256 of body. The forWhom argument
// ties it to the request being answered; see [rules.Statement.For]. To sign rules, use
// [Centre.SignRules].
func (c *Centre) Sign(ctx context.Context, kind, forWhom string, body []byte) ([]byte, error) {
	return c.sign(ctx, rules.Statement{Kind: kind, For: forWhom, Digest: sha256.Sum256(body)})
}

// SignRules signs a set of rules, together with the log index at which they were collected.
func (c *Centre) SignRules(ctx context.Context, r Collected, forWhom string) ([]byte, error) {
	return c.sign(ctx, rules.Statement{Kind: rules.KindRules, Index: r.Index, For: forWhom, Digest: r.Digest})
}

// sign fills in the cluster id and time of st, and signs it. A zero st.Index defaults to the
// current log index.
func (c *Centre) sign(ctx context.Context, st rules.Statement) ([]byte, error) {
	if err := c.config.Host.CheckCurrent(ctx); err != nil {
		return nil, err
	}

	key, at, err := c.ensureKey(ctx)
	if err != nil {
		return nil, err
	}
	signer, err := note.NewSigner(key.Signer)
	if err != nil {
		return nil, fmt.Errorf("the signing key has not arrived on this node: %w", artifact.ErrUnavailable)
	}

	st.Cluster = at.Cluster
	st.Issued = c.config.Replica.Now()
	if st.Index == 0 {
		st.Index = at.Index
	}
	return rules.Sign(signer, st)
}

// NoteOtherRules is called when a site's rules differ from this node's. The rules include the
// digests of the advisory feeds, which each node refreshes on its own schedule. This node may be
// behind, so it refreshes its feeds early. Otherwise a site that reaches the nodes through a load
// balancer would keep downloading the old and the new feeds in turn.
func (c *Centre) NoteOtherRules() { c.config.Feeds.RefreshEarly() }

// OpenFeed opens the advisory feed with the given hex SHA-256. The error matches
// [io/fs.ErrNotExist] if this node has since replaced that copy.
func (c *Centre) OpenFeed(digest string) (body io.ReadCloser, size int64, err error) {
	f, err := c.config.Feeds.OpenDigest(digest)
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, info.Size(), nil
}

// SignBundle is like [Centre.Sign] for a bundle's list of contents. The list may be large, so the
// caller passes only its SHA-256.
func (c *Centre) SignBundle(ctx context.Context, digest [sha256.Size]byte) ([]byte, error) {
	return c.sign(ctx, rules.Statement{Kind: rules.KindBundle, For: rules.ForBundle, Digest: digest})
}
