package continuous

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"time"

	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
)

// maxOldAddresses is the maximum number of previous bucket addresses that are searched for a blob.
const maxOldAddresses = 3

// An Opener opens another bucket address.
type Opener func(address string) (bucket.Store, error)

// Moving wraps a cluster's bucket so that Get finds a blob that is not in its place yet. After
// --bucket has changed, an address that the cluster used before may hold the only copy. After a
// point-in-time restore, the trash may.
type Moving struct {
	bucket.Store
	Cluster Cluster
	Open    Opener
}

// Get implements [bucket.Store]. A blob is missing only if every address says so. If a previous one
// cannot be read, the error is a [bucket.PreviousError].
func (m Moving) Get(ctx context.Context, name string) (io.ReadCloser, bucket.Object, error) {
	body, o, err := getBlob(ctx, m.Store, name)
	if !errors.Is(err, fs.ErrNotExist) {
		return body, o, err
	}

	for _, address := range m.Cluster.previousAddresses(ctx, m.String()) {
		body, o, oldErr := m.getPrevious(ctx, address, name)
		if oldErr == nil {
			return body, o, nil
		}

		// Report the first bucket that may still have the blob, in preference to a deleted one.
		seemsLost := errors.Is(err, fs.ErrNotExist) || errors.Is(err, bucket.ErrNoBucket)
		if seemsLost && !errors.Is(oldErr, fs.ErrNotExist) {
			err = &bucket.PreviousError{Address: address, Err: oldErr}
		}
	}
	return nil, o, err
}

func (m Moving) getPrevious(ctx context.Context, address, name string) (io.ReadCloser, bucket.Object, error) {
	old, err := m.Open(address)
	if err != nil {
		return nil, bucket.Object{}, errors.New(err.Error()) // a missing key file is no missing object
	}
	return getBlob(ctx, old, name)
}

func getBlob(ctx context.Context, store bucket.Store, name string) (io.ReadCloser, bucket.Object, error) {
	body, o, err := store.Get(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		return store.Get(ctx, bucket.TrashName(name))
	}
	return body, o, err
}

// previousAddresses returns the bucket addresses that the cluster used before the current one, the
// newest first.
func (c Cluster) previousAddresses(ctx context.Context, current string) (all []string) {
	add := func(address string) {
		isOther := address != "" && address != current
		if isOther && len(all) < maxOldAddresses && !slices.Contains(all, address) {
			all = append(all, address)
		}
	}

	// The error can be ignored here, because the catalog logs any damage that it finds.
	last, _ := c.Replica.Catalog.BucketAddress(ctx)
	add(last)
	moves, _ := c.Replica.Catalog.Facts(ctx, catalog.ActionBucketMove)
	for _, address := range slices.Backward(moves.Addresses) {
		add(address)
	}
	return all
}

// catchUpFromOldAddress is like [Writer.catchUpReadOnly], but reads the address that was used
// before --bucket changed. If the cluster starts from an outdated data directory with a new, empty
// bucket, only the old bucket has the later revocations. Without them, revoked tokens would be
// valid again.
func (w *Writer) catchUpFromOldAddress(ctx context.Context, timeout time.Duration) error {
	c := w.config
	last, err := c.Replica.Catalog.BucketAddress(ctx)
	if err != nil || last == "" || last == c.Bucket.String() {
		return err
	}

	c.Bucket, err = c.Open(last)
	if err != nil {
		return err
	}
	return NewWriter(c).catchUpReadOnly(ctx, timeout)
}

// recordMove saves the previous bucket address, before the new address overwrites it in the catalog.
func (w *Writer) recordMove(ctx context.Context) error {
	c := w.config
	oldAddress, err := c.Replica.Catalog.BucketAddress(ctx)
	if err != nil || oldAddress == "" || oldAddress == c.Bucket.String() {
		return err
	}

	// A failure is only a warning, because the old bucket may no longer exist.
	if err := w.catchUpFromOldAddress(ctx, maxRetryWait); err != nil {
		c.Log.Warn("the old prefix cannot be read: if this cluster started from older data, "+
			"repeat the later revocations and removals", "old", oldAddress, "err", err)
	}
	facts := catalog.Facts{Addresses: []string{oldAddress}}
	if err := c.audit(ctx, catalog.ActionBucketMove, oldAddress, facts); err != nil {
		return err
	}
	advice := "keep the old prefix until modmirror status shows no unconfirmed changes, " +
		"because nodes read missing zips from there"
	if bucket.MayBeAliases(oldAddress, c.Bucket.String()) {
		advice = "if both name the same bucket on Google Cloud, it has all data, so delete nothing; otherwise " + advice
	}
	c.Log.Warn("the backup has a new address: "+advice, "old", oldAddress, "bucket", c.Bucket.String())

	// Leave a forwarding note at the old address, so that an operator does not restore from it by
	// mistake. Skip this if the address is still in use, as it is when this cluster is only a test
	// copy of the original.
	old, err := c.Open(oldAddress)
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
		c.Log.Warn("cannot mark the old prefix as outdated", "old", oldAddress, "err", err)
	}
	return nil
}
