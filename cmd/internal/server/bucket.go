package server

import (
	"context"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket/s3"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/backup/tend"
)

// bucketAddress returns --bucket in the form in which nodes compare it.
func bucketAddress(url string) string {
	if address, err := s3.ParseAddress(url); err == nil {
		return address.String()
	}
	return url
}

// openBucketStore sets n.bucket if the node has a bucket. It makes no request, so that a node
// starts while the bucket is down.
func (n *Node) openBucketStore() error {
	c := &n.config.Bucket
	if n.bucket = n.env.bucket; n.bucket != nil || c.URL == "" {
		return nil
	}
	store, err := c.S3.Open(n.config.Build, c.URL)
	if err != nil {
		return err
	}
	n.bucket = store
	if metrics, ok := n.bucket.(prometheus.Collector); ok {
		n.metrics.MustRegister(metrics)
	}
	return nil
}

// openBackup opens the writer of the continuous backup, if the node has a bucket.
func (n *Node) openBackup() error {
	if n.bucket == nil {
		return nil
	}
	n.backup = continuous.NewWriter(continuous.Config{
		Cluster:    continuous.Cluster{Replica: n.replica, Sync: n.cluster.Raft.Sync},
		Bucket:     n.bucket,
		Keep:       n.config.Bucket.Keep,
		Blobs:      n.store,
		CheckSpace: n.disk.Err,
		Damaged: func(ctx context.Context, m artifact.Manifest, k artifact.Kind, why error) {
			_ = n.mirror.Keeper().Unreadable(ctx, m, k, why) // the next attempt to upload reports it again
		},
		Log: n.log,
	})
	return n.metrics.Register(n.backup)
}

// flushBackup writes the last changes to the bucket, while the node still leads.
func (n *Node) flushBackup(ctx context.Context) {
	if n.backup == nil {
		return
	}
	if err := n.backup.Flush(ctx); err != nil {
		n.log.Warn("the bucket may lack the last changes until a leader writes them", "err", err)
	}
}

// openTender opens the scrub and the erasure of the bucket, if the node has one.
func (n *Node) openTender() error {
	if n.bucket == nil {
		return nil
	}
	n.tender = tend.New(tend.Config{
		Cluster:    continuous.Cluster{Replica: n.replica, Sync: n.cluster.Raft.Sync},
		Settle:     garbageCatalog{n.replica.Catalog, n}.Settle,
		Bucket:     n.bucket,
		TempDir:    filepath.Join(n.store.Dir(), "tmp"),
		ScrubEvery: n.config.ScrubEvery,
		TrashKeep:  n.config.Garbage.TrashKeep,
		Log:        n.log,
		Metrics:    n.metrics,
	})
	return nil
}
