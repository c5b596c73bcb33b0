package continuous

import (
	"bytes"
	"context"
	"errors"
	"iter"

	"modmirror/mirror/store/bucket"
)

// OwnBucket adapts a [bucket.Store] to the Bucket interface of package sumdb/own.
type OwnBucket struct{ bucket.Store }

// Read implements own.Bucket.
func (b OwnBucket) Read(ctx context.Context, name string, limit int64) ([]byte, error) {
	return bucket.Read(ctx, b.Store, name, limit)
}

// Create implements own.Bucket.
func (b OwnBucket) Create(ctx context.Context, name string, data []byte) (created bool, err error) {
	err = b.Store.Create(ctx, name, data)
	if errors.Is(err, bucket.ErrExists) {
		return false, nil
	}
	return err == nil, err
}

// Replace implements own.Bucket.
func (b OwnBucket) Replace(ctx context.Context, name string, data []byte) error {
	return b.Put(ctx, name, bytes.NewReader(data), int64(len(data)))
}

// List implements own.Bucket.
func (b OwnBucket) List(ctx context.Context, prefix, after string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for o, err := range b.Store.List(ctx, prefix, after) {
			if !yield(o.Name, err) {
				return
			}
		}
	}
}

// IsConditional implements own.Bucket.
func (b OwnBucket) IsConditional(ctx context.Context) (ok bool, err error) {
	err = bucket.CheckConditional(ctx, b.Store)
	if errors.Is(err, bucket.ErrUnconditional) {
		return false, nil
	}
	return err == nil, err
}
