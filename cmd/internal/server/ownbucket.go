package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup/continuous"
	"modmirror/sumdb/own"
)

const (
	ownBucketFlag = "own-sumdb-bucket"

	// bucketProbeTimeout limits how long an unresponsive bucket can delay startup. Giving up is
	// safe, because the cluster's own checksum database tests the bucket again before writing to
	// it.
	bucketProbeTimeout = 3 * time.Second
)

// checkOwnBucket refuses --own-sumdb-bucket if the bucket's server is known to ignore conditional
// writes.
func checkOwnBucket(ctx context.Context, c config.Bucket, store bucket.Store) error {
	if !c.OwnSumDB || store == nil || c.ReadOnly {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, bucketProbeTimeout)
	defer cancel()
	if errors.Is(bucket.CheckConditional(ctx, store), bucket.ErrUnconditional) {
		return config.Errorf("%v", own.ErrUnconditional)
	}
	return nil
}

// connectOwnBucket gives the cluster's own checksum database access to the bucket. It does so even
// without --own-sumdb-bucket, because the bucket is needed as long as any node still has that flag.
func connectOwnBucket(n *Node, c *own.Config) {
	if n.sources.buckets.Current == nil || n.config.Bucket.ReadOnly {
		return
	}

	c.Bucket = continuous.OwnBucket{Store: n.sources.buckets.Current}
	c.UseBucket = n.config.Bucket.OwnSumDB
	c.OpenBucket = n.openOwnBucket
	c.OwnsBucket = n.ownsBucket
	c.CheckSign = n.checkSign
	c.OthersUseBucket = n.peersUseOwnBucket
}

// openOwnBucket opens the bucket at address for the cluster's own checksum database. If toWrite is
// set, it returns [own.ErrInUse] while a running cluster writes its backup there.
func (n *Node) openOwnBucket(ctx context.Context, address string, toWrite bool) (own.Bucket, error) {
	store, err := n.sources.buckets.Open(address)
	ownBucket := continuous.OwnBucket{Store: store}
	if err != nil || !toWrite {
		return ownBucket, err
	}

	inUse, err := continuous.InUse(ctx, store)
	if inUse {
		return ownBucket, own.ErrInUse
	}
	return ownBucket, err
}

// checkSign returns an error while another history with this cluster's id may sign under its names.
func (n *Node) checkSign() error {
	if n.replica.Histories.Verdict().MustNotSign {
		return fmt.Errorf("the bucket has a second history of this cluster, which may have signed other records; "+
			"follow the advice in modmirror status: %w", artifact.ErrUnavailable)
	}

	// An unreachable bucket cannot answer, and must not stop the signing for that reason alone.
	if n.replica.Histories.MayBeClone() && (n.config.Bucket.OwnSumDB || !n.backup.Writer.IsFailing()) {
		return fmt.Errorf("this cluster is asking whether it is a clone of a running one: %w", artifact.ErrUnavailable)
	}
	return nil
}

// ownsBucket reports whether the backup in the configured bucket belongs to this cluster.
func (n *Node) ownsBucket(ctx context.Context) (bool, error) {
	err := continuous.Owner(ctx, n.sources.buckets.Current, continuous.Cluster{Replica: n.replica, Sync: n.cluster.Raft.Sync})
	if errors.Is(err, continuous.ErrForeign) || errors.Is(err, continuous.ErrUnclaimed) {
		return false, nil
	}
	return err == nil, err
}

// peersUseOwnBucket reports whether another node may be running with --own-sumdb-bucket. It is
// called only on a node without that flag, so a peer whose setting differs must have the flag.
func (n *Node) peersUseOwnBucket() bool {
	digests, _ := n.agreement.local()
	for _, member := range n.members.Others() {
		status, _, ok := n.members.LastStatus(member.ID)
		if !ok || status.Settings == nil {
			return true // the peer's settings are unknown
		}

		// Only nodes with a signing key report this setting.
		if digest, ok := status.Settings[ownBucketFlag]; ok && digest != digests[ownBucketFlag] {
			return true
		}
	}
	return false
}
