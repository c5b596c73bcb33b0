package server

import (
	"context"
	"errors"
	"slices"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
	"modmirror/sumdb/own"
)

const (
	ownBucketFlag = "own-sumdb-bucket"

	// probeTime limits how long an unresponsive bucket can delay startup. Giving up is safe,
	// because the signer tests the bucket again before it writes.
	probeTime = 3 * time.Second
)

// checkOwnBucket refuses --own-sumdb-bucket if the server is known to ignore conditional writes.
func checkOwnBucket(ctx context.Context, c config.Bucket, store bucket.Store) error {
	if !c.OwnSumDB || store == nil || c.ReadOnly {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	if errors.Is(bucket.CheckConditional(ctx, store), bucket.ErrUnconditional) {
		return config.Errorf("%v", own.ErrUnconditional)
	}
	return nil
}

// connectOwnBucket gives the own checksum database access to the bucket. It does so even without
// --own-sumdb-bucket, because the bucket is needed as long as any node still has that flag.
func connectOwnBucket(n *clusterLayer, c *own.Config) {
	if n.bucket == nil || n.config.Bucket.ReadOnly {
		return
	}

	c.Bucket, c.UseBucket = continuous.OwnBucket{Store: n.bucket}, n.config.Bucket.OwnSumDB
	c.OpenBucket = func(ctx context.Context, address string, toWrite bool) (own.Bucket, error) {
		store, err := n.buckets.openOther(address)
		inUse := false
		if err == nil && toWrite {
			inUse, err = continuous.InUse(ctx, store)
		}
		if inUse {
			err = own.ErrInUse
		}
		return continuous.OwnBucket{Store: store}, err
	}

	c.OwnsBucket = func(ctx context.Context) (bool, error) {
		err := continuous.Owner(ctx, n.bucket, n.continuous())
		if errors.Is(err, continuous.ErrForeign) || errors.Is(err, continuous.ErrUnclaimed) {
			return false, nil
		}
		return err == nil, err
	}

	// This is called only on a node without --own-sumdb-bucket, so a different setting means that
	// the other node has the flag.
	c.OthersUseBucket = func() bool {
		digests, _ := n.agreement.own()
		return slices.ContainsFunc(n.members.Others(), func(m peer.Member) bool {
			s, _, heard := n.members.LastStatus(m.ID)
			setting, signs := s.Settings[ownBucketFlag]
			return !heard || s.Settings == nil || signs && setting != digests[ownBucketFlag]
		})
	}
}

// resumingPublisher delays the publication of new private versions until the own checksum database
// has finished recovering its records from the bucket.
type resumingPublisher struct {
	cluster.Publisher
	log *own.DB
}

func (p resumingPublisher) Publish(ctx context.Context, pub artifact.Publication) (artifact.Manifest, error) {
	if r := pub.Manifest.Record; r.IsOwn() && r.TreeSize == 0 {
		if err := p.log.AwaitResumed(ctx); err != nil {
			return artifact.Manifest{}, err
		}
	}
	return p.Publisher.Publish(ctx, pub)
}
