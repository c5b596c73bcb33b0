package server

import (
	"context"
	"math"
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
		DiskLow:   func() bool { return n.disk.State() != "" },
		Log:       n.log,
		Metrics:   n.metrics,
	}

	if !n.edge.hasCache() {
		c.TrashKeep = n.config.Garbage.TrashKeep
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
		PullZips:  n.modules.puller.RefillZips,
		Pull: func(ctx context.Context, man artifact.Manifest, k artifact.Kind, lost bool) error {
			return n.modules.fetcher.Refill(ctx, man, k, lost)
		},
		Read: func(ctx context.Context, mv module.Version) { n.modules.fetcher.NotePublished(ctx, mv) },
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

	switch {
	case n.edge.hasCache():
		// The centre has every zip, so missing zips are not restored in the background.
		c.Origin = n.edge.centreURL
		c.Placement = func(context.Context) (upkeep.Placement, error) {
			return upkeep.Placement{Elsewhere: math.MaxInt64}, nil
		}
	case n.backup.hasCache():
		c.Origin = n.sources.bucket.String()
		c.Placement = bucketOrigin{n.backup}.placement
	}
	return upkeep.NewSyncer(c)
}
