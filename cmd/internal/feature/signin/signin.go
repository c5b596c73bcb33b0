// Package signin tells a node who its clients are. [Credentials] verifies the cluster's tokens and
// those of OIDC issuers, [Tokens] lets operators and people manage tokens, and [Pages] lets people
// sign in with a browser or with modmirror login.
package signin

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/auth"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
	"modmirror/replicate/tokens"
)

// Config has the parts that [Credentials] needs. Only Transport may be nil.
type Config struct {
	Settings  config.Node
	Replica   *replicate.Node
	Cluster   *cluster.Cluster
	Transport http.RoundTripper // for OIDC issuers
	// Logins returns how credentials are verified, given how this node would verify them itself.
	Logins func(local auth.Config) auth.Config
	Log    *slog.Logger
}

// Credentials holds the verifiers of client credentials: the cluster's tokens and the OIDC issuers.
type Credentials struct {
	Access  *auth.Access   // checks a credential of either kind
	People  *tokens.Tokens // issues personal tokens and browser sessions
	Expiry  *tokens.Expiry // watches for tokens that are about to expire; the caller runs it
	Issuers Issuers

	config Config
}

// Open returns the credentials of a node, without contacting another host.
func Open(parts Config) (*Credentials, error) {
	c := &Credentials{config: parts}
	settings, replica := parts.Settings.Access, parts.Replica

	v, err := c.OpenIssuers(settings.OIDC)
	if err != nil {
		return nil, err
	}
	c.Issuers.use(v)

	c.People = tokens.New(tokens.Config{
		Catalog: replica.Tokens,
		Sync:    parts.Cluster.Raft.Sync,
		Audit:   replica.Proposer.Audit,
		Log:     parts.Log,
		Limit:   c.Issuers.limit,
		Max:     time.Duration(settings.PersonalMax),
		Session: time.Duration(settings.Session),

		AllApplied: func(ctx context.Context) bool { return len(parts.Cluster.Confirm(ctx)) == 0 },
	})

	current := currentTokens{
		catalog: replica.Catalog, freshness: parts.Cluster.Freshness, histories: replica.Histories, people: c.People,
	}
	c.Access = auth.New(parts.Logins(auth.Config{
		Verifiers: []auth.Verifier{current, &c.Issuers},
		Changes:   func() uint64 { return current.changes() + c.Issuers.epoch.Load() },
		CatchUp:   c.People.CatchUp,
		Now:       parts.Cluster.Raft.Members.Now,
	}))

	c.Expiry = tokens.NewExpiry(replica.Tokens, c.Access, parts.Log)
	return c, nil
}

// Close stops the background work of the issuers.
func (c *Credentials) Close() { c.Issuers.use(nil) }
