package server

import (
	"cmp"
	"context"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/mirror"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/cluster"
	"modmirror/sumdb"
)

// relisted is called when the catalog's listing of a path has changed.
func (n *Node) relisted(path string) {
	if m := n.membership.mirror.Load(); m != nil {
		m.Relisted(path)
	}
	n.changed.Note(path)
}

func (n *Node) openMirror() error {
	var err error
	n.sumDBs, err = sumdb.NewSet(n.databases...)
	if err != nil {
		return err
	}
	if err := n.openOwnSumDB(); err != nil {
		return err
	}
	n.policy = api.NewPolicies(n.cluster.Raft, n.ledger.Feeds, n.ledger, n.metrics)
	reportsMalware := n.upstream
	if n.edge != nil { // its blocks come with the centre's rules
		reportsMalware = nil
	}
	n.blocks = api.NewBlocks(api.BlocksConfig{Malware: n.config.Malware, DataDir: n.config.DataDir,
		Log: n.cluster.Raft, Owners: n.cluster.Owners, Upstream: reportsMalware, Private: n.modules,
		Who: n.ledger.Who, Logger: n.log, Metrics: n.metrics})
	c := n.mirrorConfig()
	if err := openSites(n, &c); err != nil {
		return err
	}
	if c.Upkeep, err = n.upkeepConfig(); err != nil {
		return err
	}
	if err := n.useBucket(&c.Upkeep); err != nil {
		return err
	}
	if err := n.edge.configureMirror(&c); err != nil {
		return err
	}
	if n.env.mirror != nil {
		n.env.mirror(&c)
	}
	n.mirror, err = mirror.New(c)
	if err != nil {
		return err
	}
	n.policy.Guard = n.mirror.Guard()
	if err := n.openRetention(); err != nil {
		return err
	}
	n.membership.mirror.Store(n.mirror)
	n.membership.stopIfDiverged() // the catalog may have diverged before the mirror existed
	n.closers.add(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel() // drain has already waited for the fetches
		_ = n.mirror.Close(ctx)
	})
	return n.openPages()
}

func (n *Node) mirrorConfig() mirror.Config {
	limits := n.config.Limits
	c := mirror.Config{
		Limits: flight.Limits{ClientWait: limits.ClientWait, FetchBudget: limits.Fetch, ZipBudget: limits.Zip,
			MaxFetches: limits.Fetches, MaxZipFetches: limits.Fetches, MaxQueue: limits.Waiting},
		Settings: resolve.Settings{ListTTL: n.config.ListTTL, NegativeTTL: n.config.NotFoundTTL,
			ListBytes: limits.ListBytes()},

		Index: resumingPublisher{cluster.Publisher{Publisher: n.replica.Publisher, Spreader: n.peers.Spreader,
			Commit: n.sumDBs.Commit, Tiles: n.sumDBs.TilesToSend}, n.ownSumDB},
		Store:     n.store,
		Checksums: n.sumDBs,
		Peers:     n.peers,
		Proofs:    n.replica.Catalog,
		OwnSumDB:  n.ownSumDB,

		Private:  n.modules,
		Access:   n.access,
		Removals: currentRemovals{n.replica.Retention, n.cluster.Freshness},
		Blocks:   n.blocks.ForGuard(),
		Policy:   &n.policy.Enforcer,
		Shadowed: n.blocks.Shadowed,

		Retry:        n.retry,
		RequireLogin: n.config.Access.RequireLogin,
		LoginAdvice:  layout.LoginAdvice,
		OnQuorumLoss: n.config.Cluster.OnLoss,
		NoLookAhead:  n.config.NoLookAhead,
		HotBytes:     limits.HotBytes(),
		Uncompressed: repackSettings(n),
		CheckSpace:   n.disk.Err,
		Starved:      func() error { return cmp.Or(n.replica.Starved(), n.replica.Leaderless()) },
		Ledger:       n.ledger,
		Requested:    n.requested,
		Answered:     accessNote(n.config.AccessLog),
		RefusalLink:  refusalLink,
		OnEvent:      n.onEvent,
		Log:          n.log,
		Metrics:      n.metrics,
	}
	if n.sources != nil {
		c.Upstream = n.sources
	} else if n.config.Cluster.NoUpstream {
		c.Upstream = cluster.NoUpstream{}
	}
	return c
}

func (n *Node) upkeepConfig() (fetch.Upkeep, error) {
	specs, err := config.ParseDatabases(n.config.SumDB)
	var keys []string
	for _, spec := range specs {
		keys = append(keys, spec.Key)
	}
	checks := []upkeep.ScrubCheck{{Name: "catalog", Run: n.replica.Catalog.Scrub}, {Name: "tiles", Run: n.sumDBs.Scrub}}
	return fetch.Upkeep{
		Changes:   n.replica.Catalog,
		Node:      n.replica.ID(),
		Databases: strings.Join(keys, ","),
		Scrub:     upkeep.ScrubberConfig{Every: n.config.ScrubEvery, Limit: int64(n.config.ScrubLimit), Checks: checks},
		Garbage: upkeep.CollectorConfig{Names: garbageCatalog{n.replica.Catalog, n}, Every: n.config.Garbage.Every,
			TrashKeep: n.config.Garbage.TrashKeep, DiskLow: n.diskIsLow},
		PullLimit:    int64(n.config.Cluster.PullLimit),
		AcquireLimit: int64(n.config.Follow.Limit),
	}, err
}
