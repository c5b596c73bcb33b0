package catalog

import (
	"bytes"
	"context"
)

// ListedBelow returns the first [MaxModules] paths below a module path that have a listing.
func (c *Reader) ListedBelow(ctx context.Context, path string) (paths []string, err error) {
	prefix := []byte(path + "/")
	err = c.Read(ctx, func(s Tx) error {
		cur := s.bucket(bucketListings).Cursor()
		for k, _ := cur.Seek(prefix); bytes.HasPrefix(k, prefix) && len(paths) < MaxModules; k, _ = cur.Next() {
			paths = append(paths, string(k))
		}
		return nil
	})
	return paths, err
}

// AllModules returns all pages of [Reader.Modules].
func (c *Reader) AllModules(ctx context.Context, prefix string) (paths []string, _ error) {
	for after := ""; ; after = paths[len(paths)-1] {
		page, err := c.Modules(ctx, prefix, after, 0)
		paths = append(paths, page...)
		if err != nil || len(page) < MaxModules {
			return paths, err
		}
	}
}
