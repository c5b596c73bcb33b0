package server

import (
	"cmp"
	"context"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// openLedger opens the ledger and the advisory feeds. The catalog must be open.
func (n *Node) openLedger() (err error) {
	var blocks func(context.Context) ([]artifact.Block, error)
	if !n.config.Malware.Off {
		blocks = func(ctx context.Context) ([]artifact.Block, error) { return n.blocks.All(ctx) } // n.blocks needs the ledger
	}
	var lacks func(context.Context, module.Version, mirror.Need) (bool, error)
	if n.config.Offline {
		lacks = func(ctx context.Context, m module.Version, need mirror.Need) (bool, error) {
			return n.mirror.Lacks(ctx, m, need) // only called for a route, and those open last
		}
	}
	n.ledger, err = api.OpenLedger(api.LedgerConfig{
		Ledger:     n.config.Ledger,
		DataDir:    n.config.DataDir,
		Node:       cmp.Or(n.config.Cluster.NodeName, cluster.ShortID(n.replica.ID())),
		NoUpstream: n.upstream == nil,
		Transport:  n.env.upstream,
		Link:       n.membership.link,
		Others:     n.members.Others,
		Reader:     n.access.Reader,
		Proxies:    n.config.Access.Proxies(),
		Private:    n.isPrivate,
		Blocks:     blocks,
		Lacks:      lacks,
		Listed:     n.modules.IsPrivate,
		Shows: func(ctx context.Context, m module.Version, hasRight func(string) bool) bool {
			return n.mirror.Guard().Shows(ctx, m, hasRight) // only called for the client port, which opens last
		},
		Origins: func(ctx context.Context, path string) (map[string]api.Origin, error) {
			return api.Origins(ctx, storedOrigins{n.replica.Catalog, n.modules}, path)
		},
		CheckSpace: func(need int64) error { return cmp.Or(n.health.Err(), n.health.Hanging(), n.disk.Err(need)) },
		Alarm:      n.activity.Alarm,
		Log:        n.log,

		EdgeWarnings: func(ctx context.Context) []string { return n.edges.Warnings(ctx) }, // they open later
		ToCentre:     n.edge.refused,
	})
	if err != nil {
		return err
	}
	n.closers.add(n.ledger.Close)
	return n.metrics.Register(n.ledger)
}
