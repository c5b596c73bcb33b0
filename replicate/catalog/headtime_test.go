package catalog

import (
	"context"
	"fmt"
	"io/fs"
	"time"
)

// HeadBeyond returns the size and commit time of the first head of db with more than n records.
func (c *Reader) HeadBeyond(ctx context.Context, db string, n int64) (size int64, at time.Time, err error) {
	err = c.Read(ctx, func(s Tx) error {
		if err := s.Accepts(c.accepted, db); err != nil {
			return err
		}
		h, ok, err := s.checksums().headAfter(db, max(n, -1))
		if err == nil && !ok {
			err = fmt.Errorf("tree head of %s with more than %d records: %w", db, n, fs.ErrNotExist)
		}
		size, at = h.N, h.commitTime()
		return err
	})
	return size, at, err
}
