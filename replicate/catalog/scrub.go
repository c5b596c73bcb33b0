package catalog

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
)

// A scrub checks every row of the catalog while the node is running, since doing so at startup
// would take too long. Corruption can make a row unreachable, so that its version appears not to
// exist. To detect this, the scrub looks up the manifest for every Merkle leaf just as a request
// would, and recomputes the root.
//
// It uses short transactions and sleeps between them, so it takes at most a quarter of one core. It
// may skip rows that are committed in the meantime, since this process has just written them.
type scrub struct {
	*checker
	catalog *Reader
	// began is the value of catalog.generation at the start of the scrub. If that changes, the file
	// has been replaced and the scrub must start over.
	began uint64
}

const (
	scrubRows = 512
	scrubRest = 3 // after each batch, sleep this many times as long as the batch took
)

// errReplaced means that a snapshot has replaced the catalog, so the scrub must start again.
var errReplaced = errors.New("the catalog was replaced")

// scrub runs until it finishes or ctx is cancelled. It reports problems to c.damage.
func (c *Reader) scrub(ctx context.Context) error {
	for {
		problems := 0
		s := &scrub{catalog: c, began: c.generation.Load()}
		s.checker = &checker{ctx: ctx, each: s.rows, yield: func(err error) bool {
			problems++
			if !errors.Is(err, errInlineDamaged) {
				// Format the cause with %v rather than %w, so that the result matches only
				// ErrDamaged.
				err = fmt.Errorf("%v: %w", err, artifact.ErrDamaged)
			}
			c.damage.found(err)
			return problems < maxProblems
		}}

		err := s.run()
		if errors.Is(err, errReplaced) {
			continue
		}
		if errors.Is(err, ErrStopped) {
			return nil
		}
		return err
	}
}

// maxProblems is how many problems a scrub reports before it leaves the rest to fsck.
const maxProblems = 10

func (s *scrub) run() error {
	var want compactTree
	checks := []check{
		{bucketKeys, s.key}, {bucketHeads, s.treeHead}, {bucketManifests, s.manifestRow}, {bucketConflicts, s.conflict},
		{bucketForks, s.fork}, {bucketListings, s.listingRow},
	}
	err := s.catalog.View(func(st Tx) (err error) {
		s.tx = st
		checks = append(checks, s.levelChecks()...)
		want, err = st.merkle()
		return err
	})
	if err != nil {
		return err
	}

	for _, check := range checks {
		if err := s.rows(check.bucket, check.row); err != nil {
			return err
		}
	}

	tree, _, err := s.leaves(want.size)
	if err != nil {
		return err
	}
	if !bytes.Equal(tree.encode(), want.encode()) {
		return s.bad("Merkle tree: %d leaves have the root %v, the catalog says %d and %v",
			tree.size, tree.root(), want.size, want.root())
	}
	return nil
}

// rows is like [checker.rows], but uses short transactions and sleeps between them.
func (s *scrub) rows(bucket []byte, row func(key, value []byte) error) error {
	var after []byte
	for {
		var more bool
		begin := time.Now()
		err := s.catalog.View(func(st Tx) (err error) {
			if s.began != s.catalog.generation.Load() {
				return errReplaced
			}
			s.tx = st
			after, more, err = st.scan(bucket, after, scrubRows, row)
			return err
		})
		if err != nil || !more {
			return err
		}

		select {
		case <-time.After(scrubRest * time.Since(begin)):
		case <-s.ctx.Done():
			return s.ctx.Err()
		}
	}
}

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

// errEndScan ends a scan early.
var errEndScan = errors.New("end of the scan")

// leaves rebuilds the Merkle tree from its first n leaves. It checks that each leaf has a manifest
// and that the timestamps are in order.
func (k *checker) leaves(n int64) (tree compactTree, last leaf, err error) {
	err = k.each(bucketLeaves, func(key, value []byte) error {
		seq := tree.size
		if seq == n {
			return errEndScan
		}

		l, err := parseLeaf(key, value)
		if err != nil || l.seq != seq {
			return k.bad("leaf %x of the Merkle tree: malformed or out of order, expected %d (%v)", key, seq, err)
		}
		tree.add(l.hash)

		before := last
		last = leaf{seq: seq, stamp: bytes.Clone(l.stamp)}
		if err := last.follows(before); err != nil && seq > 0 {
			if err := k.bad("leaf %d of the Merkle tree: %w", seq, err); err != nil {
				return err
			}
		}

		// Only the seq at the start of the manifest's row is needed. The rest was checked before.
		newest, n := binary.Uvarint(k.tx.bucket(bucketManifests).Get(l.key))
		if n <= 0 || int64(newest) < seq {
			return k.bad("leaf %d of the Merkle tree names %q, whose manifest is missing or older", seq, l.key)
		}
		return nil
	})
	if errors.Is(err, errEndScan) {
		err = nil
	}
	return tree, last, err
}

// Scrub checks the catalog of a running node, using at most a quarter of one core. It reports
// damage in the log and by [DB.Damaged]. An error means that it could not read the catalog.
func (c *Reader) Scrub(ctx context.Context) error {
	err := c.scrub(ctx)
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, artifact.ErrUnavailable) {
		return err
	}
	c.damage.found(fmt.Errorf("check of the catalog: %w", err))
	return nil
}
