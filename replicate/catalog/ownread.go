package catalog

import (
	"context"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// Own reads the cluster's own log as a checksum database.
type Own struct{ reader *Reader }

// Own returns the reader of the cluster's own log.
func (c *Reader) Own() Own { return Own{c} }

// Epoch returns a counter that increases whenever the result of [Own.Names] may have changed.
func (o Own) Epoch() uint64 { return o.reader.namesEpoch.Load() + o.reader.generation.Load() }

// Names returns the names under which the log is signed, the oldest first.
func (o Own) Names(ctx context.Context) ([]artifact.OwnName, error) {
	return query(ctx, o.reader, func(tx Tx) ([]artifact.OwnName, error) {
		return tx.ownDB().names()
	})
}

// State returns the size of the log, and how far it lags behind the catalog.
func (o Own) State(ctx context.Context) (st artifact.OwnState, err error) {
	err = o.reader.Read(ctx, func(tx Tx) error {
		meta, err := tx.ownTree().meta()
		if err != nil {
			return err
		}

		changes, err := tx.merkle()
		st = artifact.OwnState{
			Cluster:        tx.Cluster(),
			Size:           meta.size,
			Behind:         changes.size - meta.nextScanSeq,
			Migrated:       meta.migrated,
			LegacyEnd:      meta.legacyEnd,
			ReplacementEnd: meta.replacementEnd,
		}
		if meta.restoredAt > 0 {
			st.Refounded = time.UnixMicro(meta.restoredAt).UTC()
		}
		return err
	})
	return st, err
}

// Find returns the first record of a version. If the version is not in the log, the error matches
// [fs.ErrNotExist].
func (o Own) Find(ctx context.Context, m module.Version) (l artifact.Logged, err error) {
	err = o.reader.Read(ctx, func(tx Tx) error {
		var ok bool
		l, ok, err = tx.ownDB().find(m)
		if err != nil {
			return err
		}
		if !ok {
			return fmt.Errorf("%s is not in the log of private versions: %w", m, fs.ErrNotExist)
		}
		return tx.Accepts(o.reader.accepted, l.Source.Database)
	})
	return l, err
}

// Records returns n consecutive records, starting at the given ID. If the log is too short, the
// error matches [fs.ErrNotExist].
func (o Own) Records(ctx context.Context, first int64, n int) (all []artifact.Logged, err error) {
	err = o.readTree(ctx, first+int64(n), func(t ownTree) error {
		for i := range int64(n) {
			row, err := t.row(first + i)
			if err != nil {
				return err
			}
			all = append(all, row.Logged)
		}
		return nil
	})
	return all, err
}

// Hashes returns a reader for the log's stored hashes. Reading beyond the end of the log returns an
// error that matches [fs.ErrNotExist].
func (o Own) Hashes(ctx context.Context) tlog.HashReader {
	return tlog.HashReaderFunc(func(indexes []int64) (hashes []tlog.Hash, err error) {
		// Compute how many records the log needs in order to contain the last requested hash.
		var size int64
		if len(indexes) > 0 {
			level, n := tlog.SplitStoredHashIndex(slices.Max(indexes))
			size = (n + 1) << level
		}

		err = o.readTree(ctx, size, func(t ownTree) error {
			hashes, err = t.ReadHashes(indexes)
			return err
		})
		return hashes, err
	})
}

// readTree calls f in a read transaction. If the cluster's own log is smaller than the given size,
// it instead returns an error matching [fs.ErrNotExist].
func (o Own) readTree(ctx context.Context, size int64, f func(ownTree) error) error {
	return o.reader.Read(ctx, func(tx Tx) error {
		meta, err := tx.ownTree().meta()
		if err != nil {
			return err
		}
		if meta.size < size {
			return fmt.Errorf("the log of private versions has %d records, not %d: %w", meta.size, size, fs.ErrNotExist)
		}
		return f(tx.ownTree())
	})
}

// NextCatchUp returns a command that appends the next batch of public versions to the cluster's own
// log. It reads the affected rows in advance, because hitting a corrupt row while applying the
// command would stop all writes on this node.
func (o Own) NextCatchUp(ctx context.Context) (c CatchUpCommand, err error) {
	err = o.reader.Read(ctx, func(tx Tx) error {
		c.To, err = tx.ownDB().scanChanges(math.MaxInt64, func(m artifact.Manifest) error {
			_, _, err := tx.ownTree().lookup(m.Module)
			return err
		})
		return err
	})
	return c, err
}
