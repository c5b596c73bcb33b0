package relay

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
)

const (
	pollEvery  = 10 * time.Second // interval of requests for the head while the node is idle
	roundPause = time.Second      // the centre signs new versions once a second
	headTime   = 10 * time.Second // timeout of a request for the head, with its proof

	batchTiles   = 16  // tiles that are fetched at the same time
	batchRecords = 256 // records that one round fetches
	fetchRecords = 8   // records that are fetched at the same time
)

// progress says how complete a copy is. It begins anew after a restart, so that all stored tiles
// and records are checked again. Only Run uses it, except for faulty.
type progress struct {
	tiled   int64                              // the tiles of this many records are stored
	next    int64                              // seq of the first change that was not read
	missing map[module.Version]artifact.Record // stored versions whose record is not stored

	faulty atomic.Bool // the last round has failed for another reason than an outage
}

// Run completes the copies until ctx ends.
func (db *DB) Run(ctx context.Context) {
	for ctx.Err() == nil {
		changed := db.config.Stored.Wake()
		more := db.round(ctx)
		if !artifact.Sleep(ctx, roundPause) || more {
			continue
		}

		select {
		case <-changed:
		case <-db.behind:
		case <-time.After(pollEvery - roundPause):
		case <-ctx.Done():
		}
	}
}

// round works on each copy once, and reports whether the next round should follow soon.
func (db *DB) round(ctx context.Context) (more bool) {
	names, _ := db.config.Names() // the list is empty until the names are known
	for _, n := range names {
		c, err := db.copyOf(n.Key)
		if err != nil {
			continue // Problems reports it
		}

		wasStalled := c.stalled.Load()
		full, err := c.complete(ctx, db.config.Stored)
		faulty := err != nil && !isOutage(err) && !errors.Is(err, errFork)
		wasFaulty := c.faulty.Swap(faulty)
		if faulty && !wasFaulty {
			c.log.Warn("the copy of the centre's checksum database is incomplete; trying again", "err", err)
		}

		firstFailure := !wasStalled && c.stalled.Load() // it may be a single lost request, so retry soon
		if full && err == nil || firstFailure {
			more = true
		}
	}
	return more
}

// complete fetches the head, the tiles and a batch of records. It reports whether the batch was full.
func (c *logCopy) complete(ctx context.Context, stored Catalog) (full bool, err error) {
	asking, cancel := context.WithTimeout(ctx, headTime)
	defer cancel()
	err = c.refresh(asking)
	if err == nil {
		full = c.findMissing(ctx, stored)
		err = cmp.Or(c.fetchTiles(ctx), c.fetchMissing(ctx))
	}

	if unsaved := cmp.Or(c.saveFork(), c.locked(ctx, c.saveHead)); unsaved != nil && ctx.Err() == nil {
		c.tiled = 0 // check all tiles again, because the store drops buffered ones when it has too many
		return false, fmt.Errorf("save: %v", unsaved)
	}
	return full, err
}

// fetchTiles stores all hash tiles. Reading one hash of each tile of level 0 also reads their parents.
func (c *logCopy) fetchTiles(ctx context.Context) error {
	tree := c.head.Load().tree
	for c.tiled < tree.N {
		first := c.tiled - c.tiled%tileWidth
		end := min(first+batchTiles*tileWidth, tree.N)
		var indexes []int64
		for id := first; id < end; id += tileWidth {
			indexes = append(indexes, tlog.StoredHashIndex(0, id))
		}

		reading, cancel := context.WithTimeout(ctx, answerTime)
		_, err := c.reader(reading, tree, fromCentre).ReadHashes(indexes)
		cancel()
		if err != nil {
			return err
		}

		if c.tiles.Flush() != nil {
			return nil // more tiles would not fit either, and saveHead reports it
		}
		c.tiled = end
	}
	return nil
}

// findMissing adds stored versions without a stored record to c.missing, and reports whether the
// batch is full. A client whose go.sum has a version sends no lookup, but the next client may need
// one during an outage.
func (c *logCopy) findMissing(ctx context.Context, stored Catalog) (full bool) {
	if c.missing == nil {
		c.missing = map[module.Version]artifact.Record{}
	}

	for change, err := range stored.Changes(ctx, c.next) {
		if len(c.missing) >= batchRecords {
			return true
		}

		c.next = max(c.next, change.Seq+1)
		if err != nil || change.Manifest.Record.IsZero() { // the catalog reports its own damage
			continue
		}
		if _, err := c.readAnswer(ctx, change.Manifest.Module); err != nil {
			c.missing[change.Manifest.Module] = change.Manifest.Record
		}
	}
	return false
}

// fetchMissing stores the records of c.missing. After a failure, a version stays there.
func (c *logCopy) fetchMissing(ctx context.Context) error {
	var mu sync.Mutex // guards c.missing
	var g errgroup.Group
	g.SetLimit(fetchRecords)

	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()

	for m, proven := range maps.Clone(c.missing) {
		g.Go(func() error {
			if err := c.keepAnswer(ctx, m, proven); err != nil {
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

// keepAnswer stores the answer for m. It is no error if the centre has none for this node, as for a
// new version under a retired name.
func (c *logCopy) keepAnswer(ctx context.Context, m module.Version, proven artifact.Record) (err error) {
	a, ok := c.answers.Get(m)
	if !ok {
		a, err = c.fetchAnswer(ctx, m, proven)
	}

	switch {
	case err == nil:
		return c.saveAnswer(m, a)
	case errors.Is(err, artifact.ErrPolicy), errors.Is(err, fs.ErrNotExist):
		return nil
	case proven.IsOwn() && !isOutage(err) && !errors.Is(err, errFork): // the log must not name a private module
		return errors.New("the record of a private version fails its check; its clients get the reason")
	}
	return err
}
