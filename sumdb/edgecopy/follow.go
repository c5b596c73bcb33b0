package edgecopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

const (
	pollEvery = 10 * time.Second // how often an idle node asks the centre for a newer head
	// updatePause is the minimum pause between updates of the local copies. It matches the centre,
	// which signs a new head once a second.
	updatePause = time.Second
	headTimeout = 10 * time.Second // timeout of a request for the head, with its proof

	batchTiles       = 16  // number of tiles to fetch in one batch
	batchRecords     = 256 // maximum number of records to fetch in one update
	maxRecordFetches = 8   // maximum number of concurrent record fetches
)

// progress tracks how much of the database has been copied. It is not persisted, so all stored
// tiles and records are checked again after a restart. Only Run uses it, except for the faulty
// field.
type progress struct {
	tilesUpTo     int64 // the tiles for all records before this id are stored
	nextSeq       int64 // seq of the next catalog change to read
	nextAnswerDir int   // the next directory of responses to search for legacy records
	// missing holds the versions whose lookup responses this node has yet to copy from the centre.
	missing map[module.Version]artifact.Record

	// faulty is set if the last update failed for a reason other than an outage or a fork.
	// [DB.Problems] then reports the copy as incomplete.
	faulty atomic.Bool
}

// Run keeps the local copies of the centre's databases up to date until ctx is done.
func (db *DB) Run(ctx context.Context) {
	for ctx.Err() == nil {
		changed := db.config.Stored.Wake()
		more := db.updateAll(ctx)
		if !task.Sleep(ctx, updatePause) || more {
			continue
		}

		select {
		case <-changed:
		case <-db.newerHeadSeen:
		case <-time.After(pollEvery - updatePause):
		case <-ctx.Done():
		}
	}
}

// updateAll updates the local copy of each database once. It reports whether it should be called
// again soon.
func (db *DB) updateAll(ctx context.Context) (more bool) {
	names, _ := db.config.Names() // on error, treat the list as empty
	for _, n := range names {
		c, err := db.copyOf(n.Key)
		if err != nil {
			continue // DB.Problems reports this error
		}

		full, err := c.update(ctx, n, db.config.Stored)
		faulty := err != nil && !artifact.IsOutage(err) && !errors.Is(err, errFork)
		wasFaulty := c.faulty.Swap(faulty)
		if faulty && !wasFaulty {
			c.log.Warn("the copy of the primary mirror's checksum database is incomplete; trying again", "err", err)
		}

		// A first failure may be just one lost request, so retry soon instead of waiting for the
		// next poll.
		firstFailure := c.headFailures.Load() == 1
		if full && err == nil || firstFailure {
			more = true
		}
	}
	return more
}

// update fetches the centre's newest head, its tiles, and one batch of missing records. It
// reports whether the batch was full, in which case more records may be missing.
func (c *logCopy) update(ctx context.Context, n Name, catalog Catalog) (full bool, err error) {
	headCtx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	err = c.refresh(headCtx)
	if err == nil {
		full = c.findMissing(ctx, catalog)
		if n.Migrates && !n.Ended && !full {
			full = c.findLegacy(ctx)
		}

		// Fetch the records even if some tiles are unavailable.
		tilesErr := c.fetchTiles(ctx)
		recordsErr := c.fetchMissing(ctx, n)
		err = cmp.Or(tilesErr, recordsErr)
	}

	// Write any unsaved fork evidence and the head, even if the centre is unreachable.
	forkErr := c.saveFork()
	headErr := c.withLock(ctx, c.saveHead)
	if saveErr := cmp.Or(forkErr, headErr); saveErr != nil && ctx.Err() == nil {
		// Check all tiles again next time. While the store cannot write, it buffers tiles in
		// memory, and drops them if there are too many.
		c.tilesUpTo = 0
		return false, fmt.Errorf("save: %v", saveErr)
	}
	return full, err
}

// fetchTiles downloads and stores all of the tree's hash tiles. It only needs to read one hash from
// each bottom-level tile, because verifying a tile also fetches its ancestors.
func (c *logCopy) fetchTiles(ctx context.Context) error {
	tree := c.head.Load().tree
	for c.tilesUpTo < tree.N {
		first := c.tilesUpTo - c.tilesUpTo%tileWidth
		end := min(first+batchTiles*tileWidth, tree.N)
		var indexes []int64
		for id := first; id < end; id += tileWidth {
			indexes = append(indexes, tlog.StoredHashIndex(0, id))
		}

		readCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		_, err := c.reader(readCtx, tree, fromCentre).ReadHashes(indexes)
		cancel()
		if err != nil {
			return err
		}

		if c.tiles.Flush() != nil {
			// The disk cannot be written, so stop fetching. The error is reported later by
			// saveHead.
			return nil
		}
		c.tilesUpTo = end
	}
	return nil
}

// findMissing adds to c.missing the stored versions whose records have not been copied from the
// centre, and reports whether it stopped at the limit of batchRecords. Such versions exist because
// a client skips the lookup if its go.sum already lists the version. Another client may still need
// the record while the centre is unreachable.
func (c *logCopy) findMissing(ctx context.Context, catalog Catalog) (full bool) {
	if c.missing == nil {
		c.missing = map[module.Version]artifact.Record{}
	}

	for change, err := range catalog.Changes(ctx, c.nextSeq) {
		if len(c.missing) >= batchRecords {
			return true
		}

		c.nextSeq = max(c.nextSeq, change.Seq+1)
		// Skip changes that have no record or cannot be read. The catalog reports its own read
		// errors.
		if err != nil || change.Manifest.Record.IsZero() {
			continue
		}
		if _, err := c.readAnswer(ctx, change.Manifest.Module); err != nil {
			c.missing[change.Manifest.Module] = change.Manifest.Record
		}
	}
	return false
}

// fetchMissing fetches and stores the records in c.missing. Those that fail stay there for a retry.
func (c *logCopy) fetchMissing(ctx context.Context, n Name) error {
	var mu sync.Mutex // guards c.missing
	var g errgroup.Group
	g.SetLimit(maxRecordFetches)

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	for m, record := range maps.Clone(c.missing) {
		g.Go(func() error {
			if err := c.keepAnswer(ctx, n, m, record); err != nil {
				return err
			}

			mu.Lock()
			defer mu.Unlock()
			delete(c.missing, m)
			return nil
		})
	}
	return g.Wait()
}

// keepAnswer saves the lookup response for m to disk, fetching it if necessary. It is not an error
// if the centre has none for this node, as happens for a new version in a retired database.
func (c *logCopy) keepAnswer(ctx context.Context, n Name, m module.Version, record artifact.Record) (err error) {
	a, ok := c.answers.Get(m)
	if !ok || n.replaces(a) {
		a, err = c.fetchAnswer(ctx, m, record)
	}

	switch {
	case err == nil && n.replaces(a):
		return cmp.Or(c.saveAnswer(m, a), errNotReplaced)
	case err == nil:
		return c.saveAnswer(m, a)
	case errors.Is(err, artifact.ErrPolicy), errors.Is(err, fs.ErrNotExist):
		return nil
	case record.IsOwn() && !artifact.IsOutage(err) && !errors.Is(err, errFork):
		// The error will be logged, so replace it with one that does not reveal the private module.
		return errors.New("the record of a private version fails its check; its clients get the reason")
	}
	return err
}
