package catalog

import (
	"context"
	"encoding/binary"
	"errors"
	"iter"
	"time"
)

// A manifest knows only its last change, such as the zip that came long after the go.mod. Its first
// change is the first leaf with its key. So selectNew collects the versions that have changed in the
// period, and then reads the leaves once for each batch of them.

// datedAtOnce is the size of such a batch. It limits the memory.
const datedAtOnce = 25_000

// selectNew is [Reader.Select] for a selection with a time.
func (c *Reader) selectNew(ctx context.Context, s Selection) iter.Seq2[Selected, error] {
	return func(yield func(Selected, error) bool) {
		for first, err := range c.firstChangesSince(ctx, s) {
			if err != nil {
				yield(Selected{}, err)
				return
			}

			found, ok, err := c.readNew(ctx, s, first)
			if err != nil {
				yield(Selected{}, err)
				return
			}
			if ok && !yield(found, nil) {
				return
			}
		}
	}
}

// firstChange is the first leaf of a version.
type firstChange struct {
	key string
	seq int64     // -1 until the leaf is found
	at  time.Time // zero if the leaf has no time
}

// readNew reads a version. ok is false if it is not listed, or only a wrong clock made it look new.
func (c *Reader) readNew(ctx context.Context, s Selection, first firstChange) (found Selected, ok bool, err error) {
	if found.FirstStored, err = c.ActualTime(ctx, first.at, s.Now); err != nil {
		return found, false, err
	}
	if !first.at.IsZero() && found.FirstStored.Before(s.Since) {
		return found, false, nil
	}

	err = c.Read(ctx, func(tx Tx) error {
		key := []byte(first.key)
		row, isListed, err := c.listedRow(tx, key, tx.get(bucketManifests, key))
		found.Manifest, ok = row.Manifest, isListed
		return err
	})
	return found, ok, err
}

// firstChangesSince yields the first change of each wanted version, if that may be in the period.
func (c *Reader) firstChangesSince(ctx context.Context, s Selection) iter.Seq2[firstChange, error] {
	return func(yield func(firstChange, error) bool) {
		from, err := c.firstSeqSince(ctx, s.Since)
		for after, more := s.After.String(), err == nil; more; {
			var batch []firstChange
			if batch, err = c.changedSince(ctx, s, after, from); err != nil || len(batch) == 0 {
				break
			}
			if err = c.findFirstChanges(ctx, batch); err != nil {
				break
			}

			for _, first := range batch {
				if first.seq >= from && !yield(first, nil) {
					return
				}
			}
			after, more = batch[len(batch)-1].key, len(batch) == datedAtOnce
		}

		if err != nil {
			yield(firstChange{}, err)
		}
	}
}

// firstSeqSince is like [Reader.SeqAt]. But a change without a time counts as too old only if a later one
// is.
func (c *Reader) firstSeqSince(ctx context.Context, since time.Time) (int64, error) {
	seq, err := c.SeqAt(ctx, since)
	if err != nil || seq == 0 {
		return 0, err
	}

	return query(ctx, c, func(tx Tx) (int64, error) {
		before, err := tx.leaf(seq - 1)
		if len(before.stamp) == 0 {
			return 0, err
		}
		return seq, err
	})
}

// changedSince returns the next batch of wanted versions whose last change has at least the given seq.
func (c *Reader) changedSince(ctx context.Context, s Selection, after string, seq int64) (batch []firstChange, _ error) {
	changed := walkAfter(ctx, c, bucketManifests, nil, []byte(after), func(_ Tx, k, v []byte) (string, bool, error) {
		last, n := binary.Uvarint(v)
		if n <= 0 {
			return "", false, damaged(errors.New("malformed row"), "catalog row %q", k)
		}
		if int64(last) < seq || !s.Wanted(versionOfKey(k)) {
			return "", false, nil
		}
		return string(k), true, nil
	})

	for key, err := range changed {
		if err != nil {
			return nil, err
		}
		if batch = append(batch, firstChange{key: key, seq: -1}); len(batch) == datedAtOnce {
			break
		}
	}
	return batch, nil
}

// findFirstChanges completes the batch.
func (c *Reader) findFirstChanges(ctx context.Context, batch []firstChange) error {
	missing := make(map[string]*firstChange, len(batch))
	for i := range batch {
		missing[batch[i].key] = &batch[i]
	}

	leaves := walk(ctx, c, bucketLeaves, func(_ Tx, k, v []byte) (_ struct{}, isYielded bool, _ error) {
		l, err := parseLeaf(k, v)
		if err != nil {
			return struct{}{}, false, damaged(err, "catalog row s %x", k)
		}

		if first := missing[string(l.key)]; first != nil {
			first.seq = l.seq
			if len(l.stamp) > 0 {
				first.at = time.UnixMicro(l.unixMicro()).UTC()
			}
			delete(missing, first.key)
		}
		return struct{}{}, false, nil
	})
	if _, err := collect(leaves); err != nil {
		return err
	}

	for key := range missing {
		return damaged(errors.New("it has no leaf"), "catalog row %q", key)
	}
	return nil
}
