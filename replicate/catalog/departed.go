package catalog

import (
	"context"
	"iter"
	"strings"
	"time"

	"golang.org/x/mod/module"
)

// Departed returns the ids of the removed nodes, and of the clusters from whose backups this one
// descends. Their data directories are no longer part of the cluster.
func (c *Reader) Departed(ctx context.Context) ([]string, error) {
	ancestors, err := c.Ancestors(ctx)
	if err != nil {
		return nil, err
	}

	return query(ctx, c, func(tx Tx) (ids []string, _ error) {
		for _, cluster := range ancestors {
			// A recovery keeps the directory of one node, and removes the other nodes.
			if tx.get(bucketConfig, []byte(formerClusterPrefix+cluster)) == nil {
				ids = append(ids, cluster)
			}
		}
		for key := range withPrefix(tx.bucket(bucketConfig), []byte(removedNodePrefix)) {
			ids = append(ids, string(key[len(removedNodePrefix):]))
		}
		return ids, nil
	})
}

// StoredVersion is a version, and a time at which its manifest changed.
type StoredVersion struct {
	Module module.Version
	At     time.Time
}

// StoredUntil yields the versions that were published up to a time, and have or had a zip. It yields
// one for each change of the manifest, oldest first. wantsPath must not read the catalog.
func (c *Reader) StoredUntil(ctx context.Context, until time.Time,
	wantsPath func(string) bool) iter.Seq2[StoredVersion, error] {
	return walk(ctx, c, bucketLeaves, func(tx Tx, k, v []byte) (s StoredVersion, ok bool, _ error) {
		l, err := parseLeaf(k, v)
		if err != nil {
			return s, false, damaged(err, "catalog row s %x", k)
		}

		s.At = time.UnixMicro(l.unixMicro()).UTC()
		if s.At.After(until) {
			return s, false, errEndScan
		}
		s.Module.Path, s.Module.Version, _ = strings.Cut(string(l.key), "@")
		if !wantsPath(s.Module.Path) {
			return s, false, nil
		}

		row, _, err := tx.manifest(l.key)
		return s, blocks{tx}.hadZip(l.key, row), err
	})
}
