package catalog

import (
	"context"
	"iter"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Retention provides read access to removed versions, dropped zips, the time each zip was last
// requested, and policies.
type Retention struct{ reader *Reader }

// Retention returns the reader of retention data and policies.
func (c *Reader) Retention() Retention { return Retention{c} }

// Epoch returns a counter that increases whenever a version is removed or reinstated, a zip is
// dropped, the policy or a malware block changes, or an [OwnershipCommand] is applied. It costs
// only two atomic loads.
func (r Retention) Epoch() uint64 { return r.reader.retentionEpoch.Load() + r.reader.generation.Load() }

// Removals returns all removed versions, sorted by path and version.
func (r Retention) Removals(ctx context.Context) ([]artifact.Removal, error) {
	return collect(walk(ctx, r.reader, bucketRemovals, func(_ Tx, k, v []byte) (artifact.Removal, bool, error) {
		removal, err := parseRemoval(k, v)
		return removal, true, err
	}))
}

// CheckRemoved returns an [artifact.RemovedError] if m is removed, and another error if the catalog
// cannot be read.
func (r Retention) CheckRemoved(ctx context.Context, m module.Version) error {
	return r.reader.Read(ctx, func(tx Tx) error {
		res, err := tx.retention().refuseRemoved(moduleKey(m))
		if err != nil {
			return err
		}
		return res.Err
	})
}

// LastDrop returns the seq of the change that last dropped m's zip, or 0 if there is none. erase is
// true if nodes must still erase the zip, that is, if no [ReclaimCommand] has followed.
func (r Retention) LastDrop(ctx context.Context, m module.Version) (seq int64, erase bool, err error) {
	d, err := query(ctx, r.reader, func(tx Tx) (dropRow, error) {
		return tx.retention().lastDrop(moduleKey(m))
	})
	return d.seq, d.erase, err
}

// HasHadZip reports whether the zip of a version is published, or was before it was dropped.
func (r Retention) HasHadZip(ctx context.Context, man artifact.Manifest) (bool, error) {
	if !man.Zip.IsZero() {
		return true, nil
	}
	seq, _, err := r.LastDrop(ctx, man.Module)
	return seq > 0, err
}

// Dropped iterates over the zips that nodes must erase.
func (r Retention) Dropped(ctx context.Context) iter.Seq2[artifact.DroppedZip, error] {
	return walk(ctx, r.reader, bucketDrops, func(tx Tx, k, v []byte) (artifact.DroppedZip, bool, error) {
		d, err := parseDropRow(k, v)
		z := artifact.DroppedZip{Ref: d.zip, Seq: d.seq, Removed: tx.get(bucketRemovals, k) != nil}
		z.Module.Path, z.Module.Version, _ = strings.Cut(string(k), "@")
		return z, d.erase, err
	})
}

// Stored iterates over the zips that are referenced by a manifest.
func (r Retention) Stored(ctx context.Context) iter.Seq2[artifact.StoredZip, error] {
	return walk(ctx, r.reader, bucketManifests, func(tx Tx, k, v []byte) (artifact.StoredZip, bool, error) {
		row, err := parseManifestRow(v)
		if err != nil {
			return artifact.StoredZip{}, false, damaged(err, "catalog row %q", k)
		}
		if row.Zip.IsZero() || tx.Accepts(r.reader.accepted, row.Record.Database) != nil {
			return artifact.StoredZip{}, false, nil
		}

		used, err := tx.retention().lastUsed(row)
		return artifact.StoredZip{Module: row.Module, Ref: row.Zip, Used: used, Private: row.Record.IsOwn()}, true, err
	})
}

// Used returns when m's zip was last used (see [artifact.StoredZip.Used]). ok is false if the zip
// is not stored.
func (r Retention) Used(ctx context.Context, m module.Version) (used time.Time, ok bool, err error) {
	err = r.reader.Read(ctx, func(tx Tx) error {
		row, _, err := tx.manifest(moduleKey(m))
		ok = !row.Zip.IsZero()
		if ok {
			used, err = tx.retention().lastUsed(row)
		}
		return err
	})
	return used, ok, err
}
