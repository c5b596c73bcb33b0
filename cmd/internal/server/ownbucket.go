package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
	"slices"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
	"modmirror/sumdb/own"
)

const (
	ownBucketFlag = "own-sumdb-bucket"

	// probeTime is how long a silent bucket delays the start. The signer repeats the test before it
	// writes.
	probeTime = 3 * time.Second
)

// checkOwnBucket refuses --own-sumdb-bucket if the server is known to ignore conditional writes.
func (n *Node) checkOwnBucket(ctx context.Context) error {
	if !n.config.Bucket.OwnSumDB || n.bucket == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	if errors.Is(bucket.CheckConditional(ctx, n.bucket), bucket.ErrUnconditional) {
		return config.Errorf("%v", own.ErrUnconditional)
	}
	return nil
}

// connectOwnBucket gives the own checksum database the bucket, also without --own-sumdb-bucket. A
// name needs it until all nodes run without that option.
func (n *Node) connectOwnBucket(c *own.Config) {
	if n.bucket == nil {
		return
	}
	c.Bucket, c.UseBucket = ownBucket{n.bucket}, n.config.Bucket.OwnSumDB
	c.OthersUseBucket = func() bool { // asked only on a node without the option
		digests, _ := n.agreement.own()
		return slices.ContainsFunc(n.members.Others(), func(m peer.Member) bool {
			s, _, heard := n.members.LastStatus(m.ID)
			setting, signs := s.Settings[ownBucketFlag]
			return !heard || s.Settings == nil || signs && setting != digests[ownBucketFlag]
		})
	}
}

// ownBucket is a [bucket.Store] as an [own.Bucket].
type ownBucket struct{ bucket.Store }

func (b ownBucket) Read(ctx context.Context, name string, limit int64) ([]byte, error) {
	r, _, err := b.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, limit))
}

func (b ownBucket) Create(ctx context.Context, name string, data []byte) (created bool, err error) {
	if err = b.Store.Create(ctx, name, data); errors.Is(err, bucket.ErrExists) {
		return false, nil
	}
	return err == nil, err
}

func (b ownBucket) Replace(ctx context.Context, name string, data []byte) error {
	return b.Put(ctx, name, bytes.NewReader(data), int64(len(data)))
}

func (b ownBucket) List(ctx context.Context, prefix, after string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for o, err := range b.Store.List(ctx, prefix, after) {
			if !yield(o.Name, err) {
				return
			}
		}
	}
}

func (b ownBucket) IsConditional(ctx context.Context) (ok bool, err error) {
	if err = bucket.CheckConditional(ctx, b.Store); errors.Is(err, bucket.ErrUnconditional) {
		return false, nil
	}
	return err == nil, err
}

// resumingPublisher holds back new private versions while the own log may still take over records
// from the bucket.
type resumingPublisher struct {
	cluster.Publisher
	log *own.DB
}

func (p resumingPublisher) Publish(ctx context.Context, pub artifact.Publication) (artifact.Manifest, error) {
	if r := pub.Manifest.Record; r.IsOwn() && r.TreeSize == 0 {
		if err := p.log.Resuming(ctx); err != nil {
			return artifact.Manifest{}, err
		}
	}
	return p.Publisher.Publish(ctx, pub)
}
