package server

import (
	"context"
	"io"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/transfer"
	"modmirror/replicate/backup/continuous"
)

// useBucket makes the bucket, if there is one, a source of published blobs.
func (n *Node) useBucket(c *fetch.Upkeep) error {
	if n.bucket == nil {
		return nil
	}

	faulty := func(module.Version) {}
	if n.tender != nil {
		faulty = n.tender.Report
	}
	c.Bucket = transfer.NewBucket(transfer.BucketConfig{
		Store:     n.bucket,
		Moving:    continuous.Moving{Store: n.bucket, Cluster: n.continuous(), Open: n.openOtherBucket},
		Confirmed: n.isConfirmed,
		Faulty:    faulty,
		RetryFor:  n.config.Limits.RetryFor,
		Log:       n.log,
		Metrics:   n.metrics,
	})
	n.inBucket = c.Bucket
	n.peers.FromBucket = func(ctx context.Context, ref artifact.Ref) (io.ReadSeekCloser, error) {
		return n.mirror.OpenInBucket(ctx, ref) // the mirror opens later
	}
	return n.openCache(c)
}

// isConfirmed reports whether the catalog says that the bucket has the blobs of a version.
func (n *Node) isConfirmed(ctx context.Context, mv module.Version) bool {
	_, confirmed := n.confirmedAt(ctx, mv)
	return confirmed
}

// confirmedAt is isConfirmed, and also returns the seq of the version's last change.
func (n *Node) confirmedAt(ctx context.Context, mv module.Version) (seq int64, confirmed bool) {
	p, err := n.replica.Bucket.Progress(ctx, n.bucket.String())
	if err == nil {
		seq, err = n.replica.Catalog.SeqOf(ctx, mv)
	}
	return seq, err == nil && p.Confirmed(seq)
}
