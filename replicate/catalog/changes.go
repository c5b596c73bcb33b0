package catalog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Changes yields the latest change to each manifest in seq order, starting at from and ending with
// the last applied change. No transaction is open while it yields, so the loop body may block. A
// damaged or missing row yields an error with its Seq, and the iteration continues. Any other error
// stops the iteration.
func (c *Reader) Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for {
			page, err := query(ctx, c, func(tx Tx) (changePage, error) {
				return tx.changesFrom(max(from, 0), c.accepted)
			})
			if err != nil {
				yield(artifact.Change{Seq: from}, err)
				return
			}

			for i, change := range page.changes {
				if page.errs[i] != nil {
					c.damage.report(page.errs[i])
				}
				if !yield(change, page.errs[i]) {
					return
				}
			}

			if !page.more {
				return
			}
			from = page.next
		}
	}
}

// changePage holds the changes that one transaction has read.
type changePage struct {
	changes []artifact.Change
	errs    []error // errs[i] is non-nil if the row for changes[i] is damaged
	more    bool    // another page follows
	next    int64   // the seq at which the next page starts
}

// changesFrom reads one page of changes, covering at most rowsPerPage leaves from the given seq on.
// Each change is one leaf of the catalog's Merkle tree.
func (tx Tx) changesFrom(seq int64, accepted Databases) (page changePage, _ error) {
	tree, err := tx.merkle()
	if err != nil {
		return page, err
	}
	foreign := tx.Foreign(accepted)

	cur := tx.bucket(bucketLeaves).Cursor()
	k, v := cur.Seek(bigEndian(seq))
	for end := seq + rowsPerPage; seq < min(tree.size, end); seq++ {
		for k != nil && bytes.Compare(k, bigEndian(seq)) < 0 {
			k, v = cur.Next()
		}

		change, ok, err := tx.changeAt(seq, k, v)
		if ok && foreign[change.Manifest.Record.Database] != "" {
			// Skip versions from a checksum database that this node does not accept. The node never
			// serves them, so it does not need their blobs.
			continue
		}
		if ok || err != nil {
			page.changes = append(page.changes, change)
			page.errs = append(page.errs, err)
		}
		if k == nil {
			// All remaining rows are missing. Stop here rather than report an error for each of
			// them.
			return page, nil
		}
	}

	page.more = seq < tree.size
	page.next = seq
	return page, nil
}

// Change returns the change numbered seq, even if this node does not accept its checksum database.
// current is false if a later change supersedes it. If there is no such change, the error matches
// [fs.ErrNotExist].
func (c *Reader) Change(ctx context.Context, seq int64) (change artifact.Change, current bool, err error) {
	err = c.Read(ctx, func(tx Tx) error {
		tree, err := tx.merkle()
		if err != nil {
			return err
		}
		if seq < 0 || seq >= tree.size {
			return fmt.Errorf("change %d: %w", seq, fs.ErrNotExist)
		}

		k, v := tx.bucket(bucketLeaves).Cursor().Seek(bigEndian(seq))
		change, current, err = tx.changeAt(seq, k, v)
		return err
	})
	return change, current, err
}

// changeAt returns the change with the given seq. ok is false if the same version has changed again
// since. k and v must be the first row of bucketLeaves at or after seq, or nil if there is none.
func (tx Tx) changeAt(seq int64, k, v []byte) (c artifact.Change, ok bool, err error) {
	c.Seq = seq
	if !bytes.Equal(k, bigEndian(seq)) {
		return c, false, damaged(errors.New("it is not there"), "catalog row s %x", bigEndian(seq))
	}
	l, err := parseLeaf(k, v)
	if err != nil {
		return c, false, damaged(err, "catalog row s %x", k)
	}

	row, ok, err := tx.manifest(bytes.Clone(l.key))
	if err != nil {
		return c, false, err
	}
	if !ok {
		return c, false, damaged(errors.New("its manifest is not there"), "catalog row s %x", k)
	}
	if row.seq < seq {
		return c, false, damaged(fmt.Errorf("its manifest is that of leaf %d", row.seq), "catalog row s %x", k)
	}

	c.Manifest, c.At = row.Manifest, time.UnixMicro(l.unixMicro()).UTC()
	return c, row.seq == seq, nil
}

// SeqOf returns the seq of the latest change to m's manifest. If m has no manifest, the error
// matches [fs.ErrNotExist].
func (c *Reader) SeqOf(ctx context.Context, m module.Version) (int64, error) {
	return query(ctx, c, func(tx Tx) (int64, error) {
		row, ok, err := tx.manifest(moduleKey(m))
		if err == nil && !ok {
			err = fmt.Errorf("manifest of %s: %w", m, fs.ErrNotExist)
		}
		return row.seq, err
	})
}
