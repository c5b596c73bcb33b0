package server

import (
	"context"
	"log/slog"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/tokens"
)

// openAccess opens the verifiers of client credentials: the cluster's tokens and the OIDC issuers.
func (n *Node) openAccess() error {
	v, err := openIssuers(n, n.config.Access.OIDC)
	if err != nil {
		return err
	}
	n.issuers.use(v)
	n.closers.add(func() { n.issuers.use(nil) })
	n.people = tokens.New(tokens.Config{
		Catalog: n.replica.Tokens, Sync: n.cluster.Raft.Sync, Log: n.log, Limit: n.issuers.limit,
		Max: time.Duration(n.config.Access.PersonalMax), Session: time.Duration(n.config.Access.Session),
	})
	current := currentTokens{n.replica.Catalog, n.cluster.Freshness, n.people}
	verifiers := []auth.Verifier{current, &n.issuers}
	changes := func() uint64 { return current.changes() + n.issuers.epoch.Load() }
	c := auth.Config{Verifiers: verifiers, Changes: changes, CatchUp: n.people.CatchUp}
	if n.edge != nil {
		c = n.edge.accessConfig()
	}
	n.access = auth.New(c)
	n.expiry = tokens.NewExpiry(n.replica.Tokens, n.access.HasUnrecordedUse, n.log)
	n.metrics.MustRegister(n.expiry)
	return nil
}

// usesEvery is how often new uses of tokens are committed. Each token counts once a day.
const usesEvery = 5 * time.Minute

// recordTokenUses commits which tokens clients have used, until ctx ends.
func recordTokenUses(ctx context.Context, a *auth.Access, tokens replicate.Tokens, log *slog.Logger) {
	commit := func(ids []string) error { return tokens.TokensUsed(ctx, time.Now(), ids) }
	for artifact.Sleep(ctx, usesEvery) {
		var err error
		for more := true; more && err == nil; {
			more, err = a.Uses(catalog.MaxUsed, commit)
		}
		if err != nil {
			log.Debug("the last use of tokens is not on record yet", "err", err)
		}
	}
}
