package server

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror"
	"modmirror/replicate/cluster"
	"modmirror/replicate/sites"
)

// openSites opens both ends of the rules between clusters, and lets the guard of c see the rules
// of a centre. The policy must be open.
func openSites(n *Node, c *mirror.Config) error {
	specs, err := config.ParseDatabases(n.config.SumDB)
	if err != nil {
		return err
	}
	var keys []string
	for _, spec := range specs {
		keys = append(keys, spec.Key)
	}
	n.centre = sites.NewCentre(sites.CentreConfig{
		Replica: n.replica, Feeds: n.ledger.Feeds, Private: n.modules, Databases: keys,
		RequireLogin: n.config.Access.RequireLogin, NoBlocks: n.config.Malware.Off,
		Sync:         n.cluster.Raft.Sync,
		CheckCurrent: func(ctx context.Context) error { return n.cluster.Freshness.Check(ctx, cluster.VersionRules) },
		IsPrivate:    n.isPrivate,
		AliasOf: func(ctx context.Context, m module.Version) string {
			alias, _ := n.mirror.Guard().AliasOf(ctx, m) // an unreadable info must not stop all other rules
			return alias.Path
		},
	})
	n.adopter = sites.OpenSite(context.Background(),
		sites.SiteConfig{Replica: n.replica, Feeds: n.ledger.Feeds, Sync: n.cluster.Raft.Sync, Log: n.log})
	n.policy.Site, n.policy.Catalog = n.adopter, n.adopter.Policies(n.policy.Catalog)
	c.Removals, c.Blocks = n.adopter.Removals(c.Removals), n.adopter.Blocks(c.Blocks)
	c.Centre = n.adopter.Bundled(n.policy.IsText)
	return nil
}
