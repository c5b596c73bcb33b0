package catalog

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Retention reads removed versions, dropped zips, last requests and policies.
type Retention struct{ c *Reader }

// Retention returns the reader of retention data and policies.
func (c *Reader) Retention() Retention { return Retention{c} }

// Epoch returns a counter that increases whenever a version is removed or reinstated, a zip is
// dropped, or the policy, a malware block or an ownership decision changes. It costs only two
// atomic loads.
func (r Retention) Epoch() uint64 { return r.c.retention.Load() + r.c.generation.Load() }

// Removals returns all removed versions, by path and version.
func (r Retention) Removals(ctx context.Context) ([]artifact.Removal, error) {
	return collect(walk(ctx, r.c, bucketRemovals, func(_ Tx, k, v []byte) (artifact.Removal, bool, error) {
		removal, err := parseRemoval(k, v)
		return removal, true, err
	}))
}

// CheckRemoved returns an [artifact.RemovedError] if m is removed, and another error if the catalog
// cannot be read.
func (r Retention) CheckRemoved(ctx context.Context, m module.Version) error {
	return r.c.Read(ctx, func(s Tx) error {
		res, err := s.retention().refuseRemoved(moduleKey(m))
		if err != nil {
			return err
		}
		return res.Err
	})
}

// LastDrop returns the seq of the change that last dropped m's zip, or 0 if there is none. erase is
// true if nodes must still erase the zip, that is, if no [ReclaimCommand] has followed.
func (r Retention) LastDrop(ctx context.Context, m module.Version) (seq int64, erase bool, err error) {
	var d dropRow
	err = r.c.Read(ctx, func(s Tx) (err error) {
		d, err = s.retention().drop(moduleKey(m))
		return err
	})
	return d.seq, d.erase, err
}

// Dropped iterates over the zips that nodes must erase.
func (r Retention) Dropped(ctx context.Context) iter.Seq2[artifact.DroppedZip, error] {
	return walk(ctx, r.c, bucketDrops, func(s Tx, k, v []byte) (artifact.DroppedZip, bool, error) {
		d, err := parseDropRow(k, v)
		z := artifact.DroppedZip{Ref: d.zip, Seq: d.seq, Removed: s.get(bucketRemovals, k) != nil}
		z.Module.Path, z.Module.Version, _ = strings.Cut(string(k), "@")
		return z, d.erase, err
	})
}

// Stored iterates over the zips that are referenced by a manifest.
func (r Retention) Stored(ctx context.Context) iter.Seq2[artifact.StoredZip, error] {
	return walk(ctx, r.c, bucketManifests, func(s Tx, k, v []byte) (artifact.StoredZip, bool, error) {
		row, err := parseManifestRow(v)
		if err != nil {
			return artifact.StoredZip{}, false, damaged(err, "catalog row %q", k)
		}
		if row.Zip.IsZero() || s.Accepts(r.c.accepted, row.Record.Database) != nil {
			return artifact.StoredZip{}, false, nil
		}

		used, err := s.retention().used(row)
		return artifact.StoredZip{Module: row.Module, Ref: row.Zip, Used: used, Private: row.Record.IsOwn()}, true, err
	})
}

// Used returns when m's zip was last used (see [artifact.StoredZip.Used]). ok is false if the zip
// is not stored.
func (r Retention) Used(ctx context.Context, m module.Version) (used time.Time, ok bool, err error) {
	err = r.c.Read(ctx, func(s Tx) error {
		row, _, err := s.manifest(moduleKey(m))
		ok = !row.Zip.IsZero()
		if ok {
			used, err = s.retention().used(row)
		}
		return err
	})
	return used, ok, err
}

func collect[T any](items iter.Seq2[T, error]) (all []T, err error) {
	for item, err := range items {
		if err != nil {
			return nil, err
		}
		all = append(all, item)
	}
	return all, nil
}

// walk parses and yields the rows of a bbolt bucket, skipping those for which the parse function
// returns false. Rows are read in batches, so the loop body may block without holding a transaction
// open. Iteration stops at the first error.
func walk[T any](ctx context.Context, c *Reader, bucket []byte,
	parse func(s Tx, k, v []byte) (T, bool, error)) iter.Seq2[T, error] {
	return walkPrefix(ctx, c, bucket, nil, parse)
}

// walkPrefix is like [walk], but visits only keys that start with prefix and are longer than it.
func walkPrefix[T any](ctx context.Context, c *Reader, bucket, prefix []byte,
	parse func(s Tx, k, v []byte) (T, bool, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		after := prefix
		for more := true; more; {
			var page []T
			err := c.Read(ctx, func(s Tx) (err error) {
				if s.bucket(bucket) == nil {
					more = false
					return nil
				}

				after, more, err = s.scan(bucket, after, pageSize, func(k, v []byte) error {
					if !bytes.HasPrefix(k, prefix) {
						return errEndScan
					}
					item, ok, err := parse(s, k, v)
					if ok {
						page = append(page, item)
					}
					return err
				})
				if errors.Is(err, errEndScan) {
					return nil
				}
				return err
			})
			if err != nil {
				var none T
				yield(none, err)
				return
			}

			for _, item := range page {
				if !yield(item, nil) {
					return
				}
			}
		}
	}
}
