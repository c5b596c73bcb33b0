package catalog

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// Listing returns the version list and @latest that the upstream last reported for a module path.
// If the catalog has neither, the error matches [fs.ErrNotExist].
func (c *Reader) Listing(ctx context.Context, path string) (artifact.Listing, error) {
	return query(ctx, c, func(tx Tx) (artifact.Listing, error) {
		l, ok, err := tx.listing(path)
		if err == nil && !ok {
			err = fmt.Errorf("listing of %s: %w", path, fs.ErrNotExist)
		}
		return l, err
	})
}

// HasLongListing reports whether the stored listing (version list and @latest) for path takes more
// bytes than an empty one could. A true result thus shows that the listing is not empty, without
// decoding what may be thousands of versions.
func (c *Reader) HasLongListing(ctx context.Context, path string) (long bool) {
	const maxOverhead = 5 * binary.MaxVarintLen64 // maximum overhead of two timestamps and three lengths

	// A read error is ignored here and left for [Reader.Listing] to report.
	_ = c.Read(ctx, func(tx Tx) error {
		long = len(tx.bucket(bucketListings).Get([]byte(path))) > len(path)+maxOverhead
		return nil
	})
	return long
}

// KnowsListing reports whether the catalog already contains l, ignoring timestamps. It fails if l
// is malformed.
func (c *DB) KnowsListing(ctx context.Context, l artifact.Listing) (known bool, err error) {
	if err := checkListing(l); err != nil {
		return false, err
	}

	have, err := c.Listing(ctx, l.Path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	_, changed := have.Merge(l)
	return !changed, nil
}

// ListedBelow returns the paths that begin with path + "/" and for which the catalog has the
// upstream's answer to a version list or @latest request. It returns only the first [MaxModules].
func (c *Reader) ListedBelow(ctx context.Context, path string) (paths []string, err error) {
	prefix := []byte(path + "/")
	err = c.Read(ctx, func(tx Tx) error {
		cur := tx.bucket(bucketListings).Cursor()
		for k, _ := cur.Seek(prefix); bytes.HasPrefix(k, prefix) && len(paths) < MaxModules; k, _ = cur.Next() {
			paths = append(paths, string(k))
		}
		return nil
	})
	return paths, err
}

func (tx Tx) listing(path string) (l artifact.Listing, ok bool, err error) {
	v := tx.bucket(bucketListings).Get([]byte(path))
	if v == nil {
		return l, false, nil
	}

	d := codec.Decoder{Rest: v}
	l = decodeListing(&d)
	if err := d.End(); err != nil {
		return l, false, damaged(err, "listing of %s", path)
	}
	return l, true, nil
}

func (tx Tx) applyListing(l artifact.Listing) (Result, error) {
	if err := checkListing(l); err != nil {
		return Result{Err: err}, nil
	}

	old, _, err := tx.listing(l.Path)
	if err != nil {
		return Result{}, err
	}
	merged, changed := old.Merge(l)
	if !changed {
		return Result{}, nil
	}

	v, err := appendListing(nil, merged)
	if err != nil {
		return Result{Err: err}, nil
	}

	tx.moduleEpochs.begin(l.Path)
	return Result{Listed: l.Path}, tx.bucket(bucketListings).Put([]byte(l.Path), v)
}
