package server

import (
	"sync"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/s3"
)

// bucketAddress normalizes the value of --bucket, so that it can be compared between nodes.
func bucketAddress(url string) string {
	if address, err := s3.ParseAddress(url); err == nil {
		return address.String()
	}
	return url
}

// buckets opens the configured bucket, and any that the cluster used previously. Opening makes no
// network requests, so a node can start while the bucket is down.
type buckets struct {
	n      *Node
	others sync.Map // address → bucket.Store
}

// openCurrent opens the bucket given by --bucket. It returns nil if the flag is not set.
func (b *buckets) openCurrent() (bucket.Store, error) {
	c := &b.n.config.Bucket
	if c.URL == "" {
		return nil, nil
	}
	store, err := b.open(c.URL)
	if err != nil {
		return nil, err
	}

	if client, ok := store.(*s3.Store); ok {
		b.n.metrics.MustRegister(client)
		if warning := client.Warning(); warning != "" {
			b.n.log.Warn(warning)
		}
	}

	if c.ReadOnly {
		return bucket.ReadOnly{Store: store}, nil
	}
	return store, nil
}

// openOther opens a bucket that the cluster used earlier. Opened buckets are cached by address.
func (b *buckets) openOther(address string) (bucket.Store, error) {
	if store, ok := b.others.Load(address); ok {
		return store.(bucket.Store), nil
	}

	store, err := b.open(address)
	if err == nil {
		b.others.Store(address, store)
	}
	return store, err
}

func (b *buckets) open(address string) (bucket.Store, error) {
	if b.n.env.bucket != nil {
		return b.n.env.bucket(address), nil
	}
	return b.n.config.Bucket.S3.Open(b.n.config.Build, address)
}
