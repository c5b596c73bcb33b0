package catalog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// Scrub checks the catalog of a running node, using at most a quarter of one core. It reports
// damage in the log and through [DB.Damaged]. An error means that it could not read the catalog.
func (c *Reader) Scrub(ctx context.Context) error {
	err := c.scrub(ctx)
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, artifact.ErrUnavailable) {
		return err
	}
	c.damage.report(fmt.Errorf("check of the catalog: %w", err))
	return nil
}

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
	// generation is the value of catalog.generation at the start of the scrub. If that changes, the
	// file has been replaced and the scrub must start over.
	generation uint64
	problems   int // number of problems found so far
}

const (
	scrubBatchRows   = 512
	scrubSleepFactor = 3 // after each batch, sleep this many times as long as the batch took
)

// errReplaced means that a snapshot has replaced the catalog, so the scrub must start again.
var errReplaced = errors.New("the catalog was replaced")

// scrub runs until it finishes or ctx is cancelled. It reports problems to c.damage.
func (c *Reader) scrub(ctx context.Context) error {
	for {
		s := &scrub{catalog: c, generation: c.generation.Load()}
		s.checker = &checker{ctx: ctx, forEachRow: s.walkRows, yield: s.recordProblem}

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

// maxProblems is how many problems a scrub reports before it stops. Use fsck to find all of them.
const maxProblems = 10

// recordProblem adds err to the catalog's damage log, and reports whether the scrub should go on.
func (s *scrub) recordProblem(err error) bool {
	s.problems++
	if !errors.Is(err, errInlineDamaged) {
		// Format the cause with %v rather than %w, so that the result matches only ErrDamaged.
		err = fmt.Errorf("%v: %w", err, artifact.ErrDamaged)
	}
	s.catalog.damage.report(err)
	return s.problems < maxProblems
}

func (s *scrub) run() error {
	var want compactTree
	var checks []bucketCheck
	err := s.catalog.View(func(tx Tx) (err error) {
		s.tx = tx
		checks = s.bucketChecks(nil) // checkManifestRow covers the inline bytes
		want, err = tx.merkle()
		return err
	})
	if err != nil {
		return err
	}

	for _, check := range checks {
		if err := s.walkRows(check.bucket, check.row); err != nil {
			return err
		}
	}

	tree, _, err := s.checkLeaves(want.size)
	if err != nil {
		return err
	}
	if !bytes.Equal(tree.encode(), want.encode()) {
		return s.report("Merkle tree: %d leaves have the root %v, the catalog says %d and %v",
			tree.size, tree.root(), want.size, want.root())
	}
	return nil
}

// walkRows is like [checker.walkRows], but uses short transactions and sleeps between them.
func (s *scrub) walkRows(bucket []byte, row func(key, value []byte) error) error {
	var after []byte
	for {
		var more bool
		begin := time.Now()
		err := s.catalog.View(func(tx Tx) (err error) {
			if s.generation != s.catalog.generation.Load() {
				return errReplaced
			}
			s.tx = tx
			after, more, err = tx.scan(bucket, after, scrubBatchRows, row)
			return err
		})
		if err != nil || !more {
			return err
		}

		if !task.Sleep(s.ctx, scrubSleepFactor*time.Since(begin)) {
			return s.ctx.Err()
		}
	}
}
