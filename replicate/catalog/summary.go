package catalog

import (
	"context"
	"time"

	"golang.org/x/mod/sumdb/tlog"
)

// Summary describes a catalog for status reports.
type Summary struct {
	Point
	Level     int // the feature level of the cluster
	Conflicts int64
	// Clock is the catalog's current time. All future changes will have later timestamps.
	Clock     time.Time
	Bytes     int64    // the size of the file
	Databases []string // trusted checksum databases
	Frozen    []string // databases with an unacknowledged fork
	OwnLog    *OwnLog  // nil if the cluster's own log is empty
}

// Summary returns an overview of the catalog. It works even if the catalog has diverged from the
// rest of the cluster.
func (c *DB) Summary(ctx context.Context) (summary Summary, err error) {
	if err := ctx.Err(); err != nil {
		return summary, err
	}

	err = c.View(func(tx Tx) error {
		p, err := tx.Point()
		if err != nil {
			return err
		}

		summary.Point = p
		summary.Level = tx.Level()
		summary.Conflicts = tx.counter(keyConflicts)
		summary.Bytes = tx.bolt.Size()
		// Ignore a corrupt clock here. Reads that depend on the clock will report the error.
		if at, err := tx.clock(); err == nil {
			summary.Clock = time.UnixMicro(max(at, 0)).UTC()
		}
		if summary.OwnLog, err = tx.ownDB().summary(); err != nil {
			return err
		}

		return tx.bucket(bucketKeys).ForEach(func(k, _ []byte) error {
			summary.Databases = append(summary.Databases, string(k))
			_, isFrozen, err := tx.checksums().unackedFork(string(k))
			if isFrozen {
				summary.Frozen = append(summary.Frozen, string(k))
			}
			return err
		})
	})
	return summary, err
}

// Point identifies the state of a catalog after it has applied the Raft log up to Index.
type Point struct {
	Cluster   string    `json:"cluster"`
	Index     uint64    `json:"index"` // the index of the last applied entry
	Term      uint64    `json:"term"`  // the term of that entry
	Seq       int64     `json:"seq"`   // the number of leaves in the Merkle tree
	Root      tlog.Hash `json:"root"`  // the root of that tree
	Manifests int64     `json:"manifests"`
}

// Point returns the current state of the catalog.
func (tx Tx) Point() (p Point, err error) {
	p.Cluster = tx.Cluster()
	p.Index, p.Term = tx.Applied()
	p.Manifests = tx.counter(keyManifests)

	tree, err := tx.merkle()
	p.Seq, p.Root = tree.size, tree.root()
	return p, err
}

// Point returns the current state of the catalog.
func (c *Reader) Point(ctx context.Context) (Point, error) {
	return query(ctx, c, Tx.Point)
}
