package server

import (
	"context"
	"log/slog"
	"time"

	"modmirror/mirror/auth"
	"modmirror/mirror/base/task"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/tokens"
)

// credentials holds the verifiers of client credentials: the cluster's tokens and the OIDC issuers.
type credentials struct {
	access         *auth.Access   // checks a credential of either kind
	personalTokens *tokens.Tokens // issues personal tokens and browser sessions
	expiry         *tokens.Expiry // watches for tokens that are about to expire
	issuers        issuers
}

func openCredentials(n *Node) (*credentials, error) {
	v, err := openIssuers(n, n.config.Access.OIDC)
	if err != nil {
		return nil, err
	}

	c := new(credentials)
	c.issuers.use(v)
	n.parts.onClose(func() { c.issuers.use(nil) })

	c.personalTokens = tokens.New(tokens.Config{
		Catalog: n.replica.Tokens,
		Sync:    n.cluster.Raft.Sync,
		Log:     n.log,
		Limit:   c.issuers.limit,
		Max:     time.Duration(n.config.Access.PersonalMax),
		Session: time.Duration(n.config.Access.Session),
	})
	c.access = newAccess(n, c.personalTokens, &c.issuers)
	c.expiry = tokens.NewExpiry(n.replica.Tokens, c.access.HasUnrecordedUse, n.log)

	n.metrics.MustRegister(c.expiry)
	n.parts.onRun(c.expiry.Run, n.runAuditExpiry,
		func(ctx context.Context) { recordTokenUses(ctx, c.access, n.replica.Tokens, n.log) })
	return c, nil
}

// newAccess returns the Access that authenticates clients, by the cluster's tokens and the OIDC
// issuers unless the role has another way.
func newAccess(n *Node, people *tokens.Tokens, issuers *issuers) *auth.Access {
	current := currentTokens{
		catalog: n.replica.Catalog, freshness: n.cluster.Freshness, histories: n.replica.Histories, people: people,
	}
	return auth.New(n.role.logins(auth.Config{
		Verifiers: []auth.Verifier{current, issuers},
		Changes:   func() uint64 { return current.changes() + issuers.epoch.Load() },
		CatchUp:   people.CatchUp,
	}))
}

// tokenUseInterval is how often the node records token usage in the catalog. The use of any one
// token is recorded at most once a day.
const tokenUseInterval = 5 * time.Minute

// recordTokenUses periodically writes the last-used date of tokens to the catalog. It runs until
// ctx is done.
func recordTokenUses(ctx context.Context, a *auth.Access, tokens replicate.Tokens, log *slog.Logger) {
	commit := func(ids []string) error { return tokens.TokensUsed(ctx, time.Now(), ids) }
	for task.Sleep(ctx, tokenUseInterval) {
		var err error
		for more := true; more && err == nil; {
			more, err = a.RecordUses(catalog.MaxUsed, commit)
		}
		if err != nil {
			log.Debug("the last use of tokens is not recorded yet", "err", err)
		}
	}
}
