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

// Changes iterates over the manifests whose newest leaf has a seq of at least from, in order. It
// ends at the last applied change. It reads page by page, so the loop's body may block. A damaged
// or missing row yields an error with its Seq, and the iteration continues. Any other error ends
// it.
func (c *Reader) Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for {
			var page []artifact.Change
			var bad []error
			next, more := max(from, 0), false
			err := c.read(ctx, func(s Tx) error {
				tree, err := s.merkle()
				if err != nil {
					return err
				}
				foreign := s.Foreign(c.own)
				cur := s.bucket(bucketLeaves).Cursor()
				k, v := cur.Seek(bigEndian(next))
				for end := next + pageSize; next < min(tree.size, end); next++ {
					for k != nil && bytes.Compare(k, bigEndian(next)) < 0 {
						k, v = cur.Next()
					}
					change, ok, err := s.changeAt(next, k, v)
					if ok && foreign[change.Manifest.Record.Database] != "" {
						continue // this node does not need the blobs of this change
					}
					if ok || err != nil {
						page, bad = append(page, change), append(bad, err)
					}
					if k == nil {
						return nil // one error covers all missing rows at the end
					}
				}
				more = next < tree.size
				return nil
			})
			if err != nil {
				yield(artifact.Change{Seq: from}, err)
				return
			}
			for i, change := range page {
				if bad[i] != nil {
					c.damage.found(bad[i])
				}
				if !yield(change, bad[i]) {
					return
				}
			}
			if !more {
				return
			}
			from = next
		}
	}
}

// Change returns the change seq, whichever checksum database it has. current is false if a later
// change supersedes it. An error matches [fs.ErrNotExist] if the catalog ends before seq.
func (c *Reader) Change(ctx context.Context, seq int64) (change artifact.Change, current bool, err error) {
	err = c.read(ctx, func(s Tx) error {
		tree, err := s.merkle()
		if err != nil {
			return err
		}
		if seq < 0 || seq >= tree.size {
			return fmt.Errorf("change %d: %w", seq, fs.ErrNotExist)
		}

		k, v := s.bucket(bucketLeaves).Cursor().Seek(bigEndian(seq))
		change, current, err = s.changeAt(seq, k, v)
		return err
	})
	return change, current, err
}

// changeAt returns the change of leaf seq. ok is false if a later leaf supersedes it. k and v are
// the first row of bucketLeaves at or after seq, or nil.
func (s Tx) changeAt(seq int64, k, v []byte) (c artifact.Change, ok bool, err error) {
	c.Seq = seq
	if !bytes.Equal(k, bigEndian(seq)) {
		return c, false, damaged(errors.New("it is not there"), "catalog row s %x", bigEndian(seq))
	}
	l, err := parseLeaf(k, v)
	if err != nil {
		return c, false, damaged(err, "catalog row s %x", k)
	}

	row, ok, err := s.manifest(bytes.Clone(l.key))
	if err != nil {
		return c, false, err
	}
	if !ok {
		return c, false, damaged(errors.New("its manifest is not there"), "catalog row s %x", k)
	}
	if row.seq < seq {
		return c, false, damaged(fmt.Errorf("its manifest is that of leaf %d", row.seq), "catalog row s %x", k)
	}

	c.Manifest, c.At = row.Manifest, time.UnixMicro(l.at()).UTC()
	return c, row.seq == seq, nil
}

// SeqOf returns the seq of the newest leaf of m. An error matches [fs.ErrNotExist] if there is
// none.
func (c *Reader) SeqOf(ctx context.Context, m module.Version) (seq int64, err error) {
	err = c.read(ctx, func(s Tx) error {
		row, ok, err := s.manifest(moduleKey(m))
		if err == nil && !ok {
			err = fmt.Errorf("manifest of %s: %w", m, fs.ErrNotExist)
		}
		seq = row.seq
		return err
	})
	return seq, err
}

func leafSeq(k []byte) (int64, error) {
	if len(k) != 8 {
		return 0, fmt.Errorf("key of %d bytes", len(k))
	}
	return fromBigEndian(k), nil
}
