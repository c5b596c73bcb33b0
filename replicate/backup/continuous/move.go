package continuous

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"time"

	"modmirror/mirror/store/bucket"
)

// maxEarlier bounds the earlier prefixes in which a node looks for a blob.
const maxEarlier = 3

// An Opener returns the objects below another address, with the settings of the node's bucket.
type Opener func(address string) (bucket.Store, error)

// Moving is a cluster's bucket whose Get also looks in the prefixes that the cluster used before.
// After a change of --bucket, those may have the only copy of a blob.
type Moving struct {
	bucket.Store
	Cluster Cluster
	Open    Opener
}

// Get implements [bucket.Store].
func (m Moving) Get(ctx context.Context, name string) (io.ReadCloser, bucket.Object, error) {
	body, o, err := m.Store.Get(ctx, name)
	if !errors.Is(err, fs.ErrNotExist) {
		return body, o, err
	}

	for _, address := range m.Cluster.earlier(ctx, m.String()) {
		if old, err := m.Open(address); err == nil { // an earlier bucket may be gone, which is no fault
			if body, o, err := old.Get(ctx, name); err == nil {
				return body, o, nil
			}
		}
	}
	return nil, o, err
}

// earlier returns the addresses that the cluster used before the current one, the newest first.
func (c Cluster) earlier(ctx context.Context, current string) (all []string) {
	add := func(address string) {
		isOther := address != "" && address != current
		if isOther && len(all) < maxEarlier && !slices.Contains(all, address) {
			all = append(all, address)
		}
	}

	last, _ := c.Replica.Catalog.BucketAddress(ctx) // the catalog reports its own damage
	add(last)
	rows, _ := c.Replica.Catalog.Audits(ctx)
	for _, a := range slices.Backward(rows) {
		if a.Action == actionMove {
			add(a.Reason)
		}
	}
	return all
}

// learnFromLastPrefix is learnFromChain for the prefix before a change of --bucket. Without it, old
// data and an empty prefix would together undo revocations.
func (w *Writer) learnFromLastPrefix(ctx context.Context, timeout time.Duration) error {
	c := w.config
	last, err := c.Replica.Catalog.BucketAddress(ctx)
	if err != nil || last == "" || last == c.Bucket.String() {
		return err
	}

	c.Bucket, err = c.Open(last)
	if err != nil {
		return err
	}
	return NewWriter(c).learnFromChain(ctx, timeout)
}

// noteMove records the address that the cluster used last, before the catalog forgets it.
func (w *Writer) noteMove(ctx context.Context) error {
	c := w.config
	last, err := c.Replica.Catalog.BucketAddress(ctx)
	if err != nil || last == "" || last == c.Bucket.String() {
		return err
	}

	if err := w.learnFromLastPrefix(ctx, maxRetryWait); err != nil { // the old bucket may be gone for good
		c.Log.Warn("the old prefix cannot be read: if this cluster started from older data, "+
			"repeat the later revocations and removals", "old", last, "err", err)
	}
	if err := c.audit(ctx, actionMove, last); err != nil {
		return err
	}
	c.Log.Warn("the backup has a new address: keep the old prefix until modmirror status shows no unconfirmed changes, "+
		"because nodes read missing zips from there", "old", last, "bucket", c.Bucket.String())

	// A note in the old prefix keeps an operator from restoring it by mistake. A trial must leave no
	// such note, because the original cluster still writes there.
	old, err := c.Open(last)
	if err != nil {
		return nil
	}
	t, err := findTip(ctx, old, c.Cluster)
	if err != nil || t.owner != c.Replica.Cluster() {
		return nil
	}

	inUse, err := InUse(ctx, old)
	if err == nil && !inUse {
		err = writeNote(ctx, old, movedName(t.number), c.Bucket.String())
	}
	if err != nil {
		c.Log.Warn("the old prefix does not show that it is outdated", "old", last, "err", err)
	}
	return nil
}
