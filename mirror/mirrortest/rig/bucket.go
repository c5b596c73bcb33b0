package rig

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

// BucketRig is a bucket for mirrors. All versions count as confirmed.
type BucketRig struct {
	buckettest.Memory

	mu     sync.Mutex
	faulty []module.Version // guarded by mu
}

func (b *BucketRig) Option(c *Setup) {
	c.Bucket = transfer.NewBucket(transfer.BucketConfig{Store: &b.Memory, Log: slog.New(slog.DiscardHandler),
		Confirmed: func(context.Context, module.Version) bool { return true },
		Faulty: func(mv module.Version) {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.faulty = append(b.faulty, mv)
		}})
}

func (b *BucketRig) Reported(mv module.Version) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Contains(b.faulty, mv)
}

// MoveZip publishes a zip, and moves it from the disks to the bucket, as after a restore.
func (b *BucketRig) MoveZip(mv module.Version, from ...*Rig) (path string, zip []byte) {
	path = "/" + mv.Path + "/@v/" + mv.Version + ".zip"
	zip = []byte(from[0].Want(path, 200, "PK").Body)
	synctest.Wait() // a prefetch may still read the zip

	d := artifact.RefOf(zip).Digest
	b.Set(bucket.BlobName(d), zip)
	for _, g := range from {
		if err := g.Store.Remove(d); err != nil {
			g.T.Fatal(err)
		}
	}
	return path, zip
}
