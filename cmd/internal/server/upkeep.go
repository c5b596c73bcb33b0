package server

import (
	"context"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/store/upkeep"
	"modmirror/replicate/cluster"
)

// upkeepParts do the background work on the stored blobs.
type upkeepParts struct {
	evictor   *upkeep.Evictor
	collector *upkeep.Collector
	syncer    *upkeep.Syncer
	scrubber  *upkeep.Scrubber
	eraser    *upkeep.Eraser
}

func newCollector(n *Node) (*upkeep.Collector, error) {
	c := upkeep.CollectorConfig{
		Store:     n.storage.store,
		Names:     n.catalog(),
		IsPending: n.modules.pending.HasBlob,
		Every:     n.config.Garbage.Every,
		TrashKeep: n.role.trashKeep,
		DiskLow:   func() bool { return n.disk.State() != "" },
		Log:       n.log,
		Metrics:   n.metrics,
	}
	return upkeep.NewCollector(c)
}

var _ transfer.BulkPeers = cluster.Peers{} // RefillZips depends on it

func newSyncer(n *Node, index resolve.Index) (*upkeep.Syncer, error) {
	checks := []upkeep.ScrubCheck{
		{Name: "catalog", Run: n.replica.Catalog.Scrub},
		{Name: "tiles", Run: n.storage.sumDBs.Scrub},
	}
	c := upkeep.SyncerConfig{
		Store:     n.storage.store,
		Gate:      n.modules.gate,
		Catalog:   n.replica.Catalog,
		Node:      n.replica.ID(),
		Databases: strings.Join(keysOf(n.sources.specs), ","),
		Manifest:  resolve.Catalog{Index: index}.Manifest,
		Settle:    n.catalog().Settle,
		Origin:    n.role.origin,
		Placement: n.role.placement,
		PullZips:  n.modules.puller.RefillZips,
		Pull: func(ctx context.Context, man artifact.Manifest, k artifact.Kind, lost bool) error {
			return n.later.fetcher.Refill(ctx, man, k, lost)
		},
		Read: func(ctx context.Context, mv module.Version) { n.later.fetcher.NotePublished(ctx, mv) },
		Scrub: upkeep.ScrubberConfig{
			Every:  n.config.ScrubEvery,
			Limit:  int64(n.config.ScrubLimit),
			Checks: checks,
			Busy:   n.traffic.Busy,
		},
		Reporter: n.modules.events,
		Log:      n.log,
		Metrics:  n.metrics,
	}
	return upkeep.NewSyncer(c)
}
