package catalog

import (
	"bytes"
	"context"
	"errors"
	"iter"
)

// walk parses and yields the rows of a bbolt bucket, skipping those for which the parse function
// returns false. Rows are read one page at a time, so the loop body may block without holding a
// transaction open. Iteration stops at the first error.
func walk[T any](ctx context.Context, c *Reader, bucket []byte,
	parse func(tx Tx, k, v []byte) (T, bool, error)) iter.Seq2[T, error] {
	return walkAfter(ctx, c, bucket, nil, nil, parse)
}

// walkAfter is like [walk], but visits only keys that have the prefix and sort after start.
func walkAfter[T any](ctx context.Context, c *Reader, bucket, prefix, start []byte,
	parse func(tx Tx, k, v []byte) (T, bool, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		after := start
		for more := true; more; {
			var page []T
			err := c.Read(ctx, func(tx Tx) (err error) {
				page, after, more, err = readPage(tx, bucket, prefix, after, parse)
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

// readPage reads one page of rows for [walkAfter], starting after the given key. It also returns
// the last key that it visited, and whether another page may follow.
func readPage[T any](tx Tx, bucket, prefix, after []byte,
	parse func(tx Tx, k, v []byte) (T, bool, error)) (page []T, last []byte, more bool, err error) {
	if tx.bucket(bucket) == nil {
		return nil, after, false, nil
	}

	last, more, err = tx.scan(bucket, after, rowsPerPage, func(k, v []byte) error {
		if !bytes.HasPrefix(k, prefix) {
			return errEndScan
		}
		item, ok, err := parse(tx, k, v)
		if ok {
			page = append(page, item)
		}
		return err
	})
	if errors.Is(err, errEndScan) {
		err = nil
	}
	return page, last, more, err
}

// rowsPerPage is how many rows are read in one transaction of an iteration.
const rowsPerPage = 256

// scan passes the callback up to n rows that follow the given key. It returns the last key visited,
// and whether more rows remain.
func (s rows) scan(bucket, after []byte, n int, row func(key, value []byte) error) (last []byte, more bool, err error) {
	c := s.bucket(bucket).Cursor()
	k, v := c.Seek(after)
	if after != nil && bytes.Equal(k, after) {
		k, v = c.Next()
	}

	for ; k != nil && n > 0; k, v = c.Next() {
		if err := row(k, v); err != nil {
			return after, false, err
		}
		after = bytes.Clone(k)
		n--
	}
	return after, k != nil, nil
}

// errEndScan is returned by a [rows.scan] callback to stop the scan early.
var errEndScan = errors.New("end of the scan")

// eachRow calls f for each row in a bbolt bucket. It does nothing if the bucket does not exist at
// the current feature level.
func (s rows) eachRow(bucket []byte, f func(k, v []byte) error) error {
	if b := s.bucket(bucket); b != nil {
		return b.ForEach(f)
	}
	return nil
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
