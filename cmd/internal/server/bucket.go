package server

import (
	"context"

	"modmirror/cmd/internal/feature/bucket"
	"modmirror/mirror/store/upkeep"
)

// openStores opens the bucket of --bucket, without contacting it.
func openStores(n *Node) (*bucket.Stores, error) {
	return bucket.OpenStores(bucket.StoresConfig{
		Settings: n.config.Bucket,
		Build:    n.config.Build,
		Replace:  n.env.bucket,
		Log:      n.log,
		Metrics:  n.metrics,
	})
}

// refuseCopy returns an error if the data directory is a copy, whose original writes to the bucket.
func refuseCopy(ctx context.Context, n *Node) error {
	release, err := bucket.RefuseCopy(ctx, bucket.CopyCheck{
		Settings: n.config,
		Bucket:   n.sources.buckets.Current,
		Raft:     n.cluster.Raft,
		Log:      n.log,
	})
	if err == nil {
		n.parts.onClose(release)
	}
	return err
}

// openBackup returns nil if the node has no bucket.
func openBackup(n *Node) (*bucket.Backup, error) {
	b, err := bucket.Open(bucket.Config{
		Settings: n.config,
		Stores:   n.sources.buckets,
		Replica:  n.replica,
		Cluster:  n.cluster,
		WAN:      n.storage.peers.WAN,
		Store:    n.storage.store,
		Space:    n.disk,
		Ledger:   ledgerForBucket(n),
		Settle:   n.catalog().Settle,
		Syncer:   func() *upkeep.Syncer { return n.later.modules.Syncer },
		Log:      n.log,
		Metrics:  n.metrics,
	})
	if b != nil {
		n.parts.onRun(b.Run)
	}
	return b, err
}
