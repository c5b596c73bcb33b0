package server

import (
	"cmp"
	"context"
	"math"
	"path/filepath"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/repack"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/cluster"
)

// mirrorLayer holds the module proxy itself, its optional features, and the components that evict
// and erase zips.
type mirrorLayer struct {
	*ruleLayer

	backup   *bucketFeature // nil without --bucket
	ownSumDB *ownSumDBFeature
	edge     *edgeFeature // nil unless this node is an edge

	mirror  *mirror.Mirror
	hints   *cluster.Hints
	evictor *upkeep.Evictor
	eraser  *upkeep.Eraser
}

func openMirrorLayer(rules *ruleLayer) (_ *mirrorLayer, err error) {
	n := &mirrorLayer{ruleLayer: rules, hints: rules.cluster.NewHints()}

	if n.backup, err = openBucketFeature(n.storeLayer); err != nil {
		return nil, err
	}
	if n.ownSumDB, err = openOwnSumDB(n.storeLayer); err != nil {
		return nil, err
	}
	if n.edge, err = openEdgeFeature(n.ruleLayer); err != nil {
		return nil, err
	}

	if n.evictor, err = newEvictor(n.clusterLayer); err != nil {
		return nil, err
	}
	if n.mirror, err = mirror.New(mirrorConfig(n)); err != nil {
		return nil, err
	}
	n.parts.onClose(func() {
		ctx, cancel := context.WithCancel(context.Background())
		// Close without waiting, because drain has already given running fetches time to finish.
		cancel()
		_ = n.mirror.Close(ctx)
	})

	if n.eraser, err = newEraser(n.clusterLayer, n.mirror); err != nil {
		return nil, err
	}

	m := n.mirror
	n.later.mirror.Store(m)
	n.membership.stopIfDiverged() // the catalog may have diverged before the mirror existed

	f := m.Fetcher()
	n.parts.add(part{run: f.Garbage.Run}, part{run: f.Syncer.Run}, part{run: f.Syncer.Scrubber().Run})
	n.parts.onRun(n.evictor.Run, n.eraser.Run, m.Repacked().Run, f.CommitPending, n.hints.Run)
	n.hints.Handle(m.Hinted)

	return n, nil
}

func mirrorConfig(n *mirrorLayer) mirror.Config {
	limits := n.config.Limits
	publisher := cluster.Publisher{
		Publisher: n.replica.Publisher,
		Spreader:  n.peers.Spreader,
		Commit:    n.sumDBs.Commit,
		Listings:  n.cluster.Listings,
	}

	c := mirror.Config{
		Limits: flight.Limits{
			ClientWait:    limits.ClientWait,
			FetchBudget:   limits.Fetch,
			ZipBudget:     limits.Zip,
			MaxFetches:    limits.Fetches,
			MaxZipFetches: limits.Fetches,
			MaxQueue:      limits.Waiting,
		},
		Settings: resolve.Settings{
			ListTTL:     n.config.ListTTL,
			NegativeTTL: n.config.NotFoundTTL,
			ListBytes:   limits.ListBytes(),
		},
		Upkeep: upkeepConfig(n.storeLayer),

		Index:     ownLogPublisher{Publisher: publisher, db: n.ownSumDB.db, members: &n.members},
		Store:     n.store,
		Checksums: n.sumDBs,
		Peers:     n.peers,
		Proofs:    n.replica.Catalog,
		OwnSumDB:  n.ownSumDB.db,

		Private:  n.privateModules,
		Access:   n.access,
		Removals: n.centreRules.Removals(currentRemovals{n.replica.Retention, n.cluster.Freshness}),
		Blocks:   n.centreRules.Blocks(n.blocks.ForGuard()),
		Policy:   n.enforcer,
		Centre:   n.centreRules.Bundled(n.enforcer.IsText),
		Shadowed: n.blocks.Shadowed,

		Retry:        n.retry,
		Health:       n.sourceHealth,
		RequireLogin: n.config.Access.RequireLogin,
		LoginAdvice:  layout.LoginAdvice,
		OnQuorumLoss: n.config.Cluster.OnLoss,
		NoLookAhead:  n.config.NoLookAhead,
		HotBytes:     limits.HotBytes(),
		Uncompressed: repackSettings(n.storeLayer),
		CheckSpace:   n.disk.Err,
		Starved:      func() error { return cmp.Or(n.replica.WritesPaused(), n.replica.Leaderless()) },
		Frozen:       n.frozen,
		QuorumLost:   n.cluster.QuorumLost,
		Ledger:       n.recorder,
		ShareHint:    n.hints.Send,
		Requested:    n.markRequested,
		Answered:     accessNote(n.config.AccessLog),
		RefusalLink:  refusalLink,
		OnEvent:      n.onEvent,
		Log:          n.log,
		Metrics:      n.metrics,
	}

	if n.sources != nil {
		c.Upstream = n.sources
		n.upstream.UseCatalog(c.Index)
	} else if n.config.Cluster.NoUpstream {
		c.Upstream = cluster.NoUpstream{}
	}

	if n.config.Cluster.AsyncCommit && n.edge == nil {
		// A node with a full disk or an unreachable upstream leaves the fetch to its peers.
		c.AsyncCommit = func(mv module.Version) bool { return n.cluster.Owners.Of(mv.String()).Eligible }
	} else {
		c.SlowCommits = n.members.Distant
	}

	if n.backup != nil {
		n.backup.configureMirror(&c)
	}
	if n.edge != nil {
		n.edge.configureMirror(&c)
	}
	if n.env.mirror != nil {
		n.env.mirror(&c)
	}
	return c
}

func upkeepConfig(n *storeLayer) fetch.Upkeep {
	checks := []upkeep.ScrubCheck{{Name: "catalog", Run: n.replica.Catalog.Scrub}, {Name: "tiles", Run: n.sumDBs.Scrub}}
	return fetch.Upkeep{
		Changes:   n.replica.Catalog,
		Node:      n.replica.ID(),
		Databases: strings.Join(keysOf(n.specs), ","),
		Scrub:     upkeep.ScrubberConfig{Every: n.config.ScrubEvery, Limit: int64(n.config.ScrubLimit), Checks: checks},
		Garbage: upkeep.CollectorConfig{
			Names:     garbageCatalog{n.replica.Catalog, n.clusterLayer},
			Every:     n.config.Garbage.Every,
			TrashKeep: n.config.Garbage.TrashKeep,
			// When disk space is low, the collector empties the trash without waiting for
			// TrashKeep.
			DiskLow: func() bool { return n.disk.State() != "" },
		},
		PullLimit:    int64(n.config.Cluster.PullLimit),
		AcquireLimit: int64(n.config.Follow.Limit),
	}
}

// repackedDir is the subdirectory of the data directory that holds uncompressed copies of zips.
const repackedDir = "uncompressed"

// repackMargin is a safety margin in bytes. Uncompressed copies of zips must leave this much space
// free, in addition to the --low-disk threshold.
const repackMargin = 200 << 20

// repackSettings limits the uncompressed copies of zips, so that they never push free space below
// --low-disk.
func repackSettings(n *storeLayer) repack.Settings {
	spare := func() int64 {
		s := n.disk.Status()
		if s.Total == 0 { // the size of the disk is unknown
			return math.MaxInt64
		}
		low, _ := n.config.LowDisk.Of(disk.Usage{Total: s.Total})
		// A disk stays in the "low" state until free space is 25% above the threshold.
		return int64(s.Free) - int64(low+low/4) - repackMargin
	}

	return repack.Settings{
		Dir:      filepath.Join(n.config.DataDir, repackedDir),
		Limit:    int64(n.config.UncompressedSize),
		Spare:    spare,
		Writable: n.checkWritable,
	}
}

// markRequested marks a zip as recently used, for the purpose of eviction. It is called on every
// download.
func (n *mirrorLayer) markRequested(mv module.Version) {
	n.evictor.Requested(mv)
	if n.backup.hasCache() {
		n.backup.cache.Requested(mv)
	}
}

// gosumdb returns the GOSUMDB value that new clients should use, or "" if the mirror has no
// checksum database of its own.
func (n *mirrorLayer) gosumdb(ctx context.Context) string {
	if n.edge != nil {
		return n.edge.sumDB.GOSUMDB(ctx)
	}
	return n.ownSumDB.db.GOSUMDB(ctx)
}

// onEvent adds a mirror event to the activity feed shown on the web pages. Events never name
// private modules.
func (n *baseLayer) onEvent(e gate.Event) {
	entry := web.Event{
		Label:   string(e.What),
		Module:  e.Module.Path,
		Version: e.Module.Version,
		Bytes:   e.Bytes,
		From:    e.Source,
		Reason:  e.Reason,
	}
	if e.Kind != 0 {
		entry.Kind = e.Kind.String()
	}

	switch e.What {
	case gate.Healed:
		entry.Label = "repaired"
	case gate.Refused:
		entry.State = layout.Bad
	case gate.Damaged, gate.Failed:
		entry.State = layout.Warn
	}
	n.activity.Add(entry)
}
