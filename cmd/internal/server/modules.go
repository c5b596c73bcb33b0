package server

import (
	"cmp"
	"context"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/prefetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/guard"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/repack"
	"modmirror/mirror/wiring"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// moduleParts find, verify and store modules.
type moduleParts struct {
	*wiring.Parts
	hints    *cluster.Hints
	repacked *repack.Cache
}

// openModules builds the parts behind the GOPROXY protocol, for a node and for an edge. It starts no
// goroutines.
func (n *Node) openModules() (err error) {
	m := &n.modules
	m.hints = n.cluster.NewHints()
	c := wiring.Config{
		Index:      newPublisher(n),
		Changes:    n.replica.Catalog,
		Store:      n.storage.store,
		Checksums:  n.storage.sumDBs,
		Peers:      n.storage.peers,
		Private:    n.privateModules,
		OwnSumDB:   n.role.sumDB,
		Limits:     flightLimits(n),
		Retry:      n.retry,
		QuorumLost: n.replica.QuorumLost,
		Busy:       n.traffic.Busy,
		Events:     &gate.Reporter{Log: n.log, OnEvent: n.onEvent, OnFetched: n.countFetched, Private: n.mayBePrivate},
		Log:        n.log,
		Metrics:    n.metrics,

		LimitDownloads: n.role.limitDownloads,

		Resolver:   resolverConfig(n),
		Licences:   licencesConfig(n),
		Guard:      guardConfig(n),
		Collector:  collectorConfig(n),
		Gate:       gateConfig(n),
		Puller:     transfer.Config{Limit: int64(n.config.Cluster.PullLimit)},
		Syncer:     syncerConfig(n),
		Fetcher:    fetcherConfig(n),
		Prefetcher: prefetch.Config{Share: m.hints.Send, Off: n.config.NoLookAhead},
	}

	if n.sources.router != nil {
		c.Upstream = n.sources.router
		n.sources.upstream.UseCatalog(c.Index)
	} else if n.config.Cluster.NoUpstream {
		c.Upstream = cluster.NoUpstream{}
	}
	if n.backup != nil {
		c.Puller.Bucket = n.backup.Source
	}

	if m.Parts, err = wiring.Build(c); err != nil {
		return err
	}
	n.later.modules = m.Parts
	n.upkeep.collector, n.upkeep.syncer, n.upkeep.scrubber = m.Collector, m.Syncer, m.Syncer.Scrubber()
	catalogID := c.Syncer.Node + " " + c.Syncer.Databases
	n.parts.onRun(m.Licences.Run, m.Filter.StoreListed,
		func(ctx context.Context) { m.Fetcher.StoreMissingMods(ctx, catalogID, n.isLeader) })
	m.repacked = newRepacked(n)
	return nil
}

// newPublisher returns the catalog, with writes that go through the cluster.
func newPublisher(n *Node) resolve.Index {
	publisher := cluster.Publisher{
		Publisher: n.replica.Publisher,
		Spreader:  n.storage.peers.Spreader,
		Listings:  n.cluster.Listings,
	}
	return n.ownSumDB.Publisher(publisher)
}

func flightLimits(n *Node) flight.Limits {
	limits := n.config.Limits
	return flight.Limits{
		ClientWait:    limits.ClientWait,
		FetchBudget:   limits.Fetch,
		ZipBudget:     limits.Zip,
		MaxFetches:    limits.Fetches,
		MaxZipFetches: limits.Fetches,
		MaxQueue:      limits.Waiting,
	}
}

func resolverConfig(n *Node) resolve.Config {
	return resolve.Config{
		Settings: resolve.Settings{
			ListTTL:     n.config.ListTTL,
			NegativeTTL: n.config.NotFoundTTL,
			ListBytes:   n.config.Limits.ListBytes(),

			FirstHandTTL: n.config.FirstHandTTL(),
		},
		Health:       n.sourceHealth,
		Sync:         n.syncUploads,
		Direct:       n.sources.upstream.IsDirect(),
		IsEdge:       !n.role.isPrimary,
		IsFollower:   n.role.isPrimary && n.config.Follow.URL != "",
		ExtraWait:    n.role.extraWait,
		TakesUploads: n.role.takesUploads,
		CheckAbsent:  n.replica.Histories.CheckAbsent,

		HasOtherNodes: func() bool { return len(n.replica.Table.Members()) > 1 },
	}
}

func licencesConfig(n *Node) guard.LicencesConfig {
	type licenceCatalog struct {
		replicate.Policies
		replicate.Reader
	}
	return guard.LicencesConfig{
		Catalog:   licenceCatalog{n.replica.Policies, n.replica.Catalog},
		Policy:    n.rules.enforcer,
		IsPrivate: n.isPrivate,
		IsLeader:  n.isLeader,
	}
}

func guardConfig(n *Node) guard.Config {
	c := guard.Config{Access: n.role.access}
	if !n.env.withoutRules {
		histories := n.replica.Histories
		var blocks guard.Blocks
		if !n.config.Malware.Off {
			blocks = currentBlocks{n.rules.blocks, histories}
		}

		c.Removals = n.rules.centreRules.Removals(currentRemovals{n.replica.Retention, n.cluster.Freshness, histories})
		c.Blocks = n.rules.centreRules.Blocks(blocks)
		c.Policy = n.rules.enforcer
		c.Centre, c.SourceAppliesRules = n.role.findings, n.role.sourceAppliesRules
		c.Shadowed = n.rules.blocks.Shadowed
	}
	if n.role.records != nil {
		c.Differences = n.role.records
	}
	return c
}

func gateConfig(n *Node) gate.Config {
	// An edge's companion would reach its primary beside the primary's own. With a single request slot,
	// the info would have to wait for its companion.
	companions := !n.config.NoLookAhead && n.role.isPrimary && n.config.Limits.PerHost > 1

	return gate.Config{
		Companions:  companions,
		Brake:       &n.sources.brake,
		QuickRecord: n.storage.sumDBs.Verify,
		Prover:      n.replica.Catalog,
		Sums:        n.role.privateSums,
		NoZipProbe:  n.role.noZipProbe,
		CheckSpace:  n.role.checkSpace,
		Space:       n.disk,
	}
}

func fetcherConfig(n *Node) fetch.Config {
	c := fetch.Config{
		AcquireLimit:  int64(n.config.Follow.Limit),
		PassThrough:   n.config.Cluster.OnLoss == config.LossPassThrough,
		Starved:       n.starved,
		DiskSteps:     n.replica.Progress.DiskSteps(),
		DropLost:      n.replica.Retention.DropLost,
		Frozen:        n.frozen,
		NoOtherCopies: n.role.noOtherCopies,
		Pin:           n.role.pinZip,
		Brake:         &n.sources.brake,
	}

	if n.config.Cluster.AsyncCommit && n.role.isPrimary {
		// A node with a full disk or an unreachable upstream leaves the fetch to its peers.
		c.AsyncCommit = func(mv module.Version) bool { return n.cluster.Owners.Of(mv.String()).Eligible }
	}
	return c
}

// starved returns an error while this node cannot receive commits.
func (n *Node) starved() error { return cmp.Or(n.replica.WritesPaused(), n.replica.Leaderless()) }

func (n *Node) isLeader() bool {
	id, _, _ := n.replica.Leader()
	return id == n.replica.ID()
}
