package server

import (
	"context"
	"path/filepath"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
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
func (n *Node) openBucketStore() (err error) {
	c := &n.config.Bucket
	if c.URL == "" {
		return nil
	}
	if n.bucket, err = n.openBucketAt(c.URL); err != nil {
		return err
	}

	if client, ok := n.bucket.(*s3.Store); ok {
		n.metrics.MustRegister(client)
		if warning := client.Warning(); warning != "" {
			n.log.Warn(warning)
		}
	}
	if c.ReadOnly {
		n.bucket = bucket.ReadOnly{Store: n.bucket}
	}
	return nil
}

func (n *Node) openBucketAt(address string) (bucket.Store, error) {
	if n.env.bucket != nil {
		return n.env.bucket(address), nil
	}
	return n.config.Bucket.S3.Open(n.config.Build, address)
}

// openOtherBucket returns the objects below an address that the cluster used before.
func (n *Node) openOtherBucket(address string) (bucket.Store, error) {
	if store, ok := n.otherBuckets.Load(address); ok {
		return store.(bucket.Store), nil
	}

	store, err := n.openBucketAt(address)
	if err == nil {
		n.otherBuckets.Store(address, store)
	}
	return store, err
}

func (n *Node) continuous() continuous.Cluster {
	return continuous.Cluster{Replica: n.replica, Sync: n.cluster.Raft.Sync}
}

// openBackup opens the writer of the continuous backup, if the node writes to a bucket.
func (n *Node) openBackup() error {
	if n.bucket == nil || n.config.Bucket.ReadOnly {
		return nil
	}
	n.backup = n.newBackupWriter()
	return n.metrics.Register(n.backup)
}

// catchUpWithBucket takes the revocations and other restrictions that the bucket has and this node
// lacks. A trial needs them too, and its writer is used for nothing else.
func (n *Node) catchUpWithBucket(ctx context.Context) {
	switch {
	case n.backup != nil:
		n.backup.CatchUp(ctx)
	case n.bucket != nil:
		n.newBackupWriter().CatchUp(ctx)
	}
}

func (n *Node) newBackupWriter() *continuous.Writer {
	return continuous.NewWriter(continuous.Config{
		Cluster:    n.continuous(),
		Open:       n.openOtherBucket,
		Bucket:     n.bucket,
		Keep:       n.config.Bucket.Keep,
		Blobs:      n.store,
		CheckSpace: n.disk.Err,
		Damaged: func(ctx context.Context, m artifact.Manifest, k artifact.Kind, why error) {
			_ = n.mirror.Keeper().Unreadable(ctx, m, k, why) // the next attempt to upload reports it again
		},
		Log: n.log,
	})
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

// openTender opens the scrub and the erasure of the bucket, if the node writes to one.
func (n *Node) openTender() error {
	if n.backup == nil {
		return nil
	}
	n.tender = tend.New(tend.Config{
		Cluster:    n.continuous(),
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

// addBucket adds the faults of the backup, and those of this node's reads.
func (l *problemList) addBucket(ctx context.Context, n *Node) {
	if n.backup != nil {
		n.backup.Problems(ctx, l.add)
		n.tender.Problems(l.add)
	}
	if n.config.Bucket.ReadOnly {
		l.add("settings", "this node is a trial: with --bucket-read-only, it writes no backup and signs nothing")
	}
	if n.inBucket != nil && n.inBucket.IsFailing() {
		l.add("bucket", "this node cannot read the bucket, so it may answer 503 for zips that it lacks; run modmirror doctor on it")
	}
}
