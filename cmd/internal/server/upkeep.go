package server

import (
	"strings"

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

func collectorConfig(n *Node) upkeep.CollectorConfig {
	return upkeep.CollectorConfig{
		Names:     n.catalog(),
		Every:     n.config.Garbage.Every,
		TrashKeep: n.role.trashKeep,
		DiskLow:   func() bool { return n.disk.State() != "" },
	}
}

var _ transfer.BulkPeers = cluster.Peers{} // RefillZips depends on it

func syncerConfig(n *Node) upkeep.SyncerConfig {
	checks := []upkeep.ScrubCheck{
		{Name: "catalog", Run: n.replica.Catalog.Scrub},
		{Name: "tiles", Run: n.storage.sumDBs.Scrub},
	}
	return upkeep.SyncerConfig{
		Node:      n.replica.ID(),
		Databases: strings.Join(keysOf(n.sources.specs), ","),
		Origin:    n.role.origin,
		Placement: n.role.placement,
		Scrub: upkeep.ScrubberConfig{
			Every:  n.config.ScrubEvery,
			Limit:  int64(n.config.ScrubLimit),
			Checks: checks,
		},
	}
}
