package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"slices"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// Records are replicated through the catalog, but tiles are not. To serve any committed record
// offline, each node reads the catalog's changes in the background and fetches the tiles itself.
//
// The partial tiles of a tree (its right edge) widen as it grows. For example, tile 1 of level 0
// has 44 hashes in a tree of 300 records, and 144 in a tree of 400. Tiles are "in the shape of" a
// tree if they have the widths that they have in that tree.
//
// Each pass widens the stored edge to the newest head, retries earlier failures, stores the tiles
// of new records, and saves its position in the cursor file.

// Changes reads the sequence of commits in this node's catalog.
type Changes interface {
	// Records yields the latest change to each manifest in order, starting at the given sequence
	// number, and stops after an error. It may include changes for databases other than db. The
	// caller must end the iteration before doing any slow work.
	Records(ctx context.Context, db string, from int64) iter.Seq2[artifact.Change, error]

	// Next returns the Seq of the next change. If it decreases, the catalog was replaced.
	Next(ctx context.Context) (int64, error)

	// Wake returns a channel that becomes ready after the next commit, even if only a tree head is
	// committed.
	Wake() <-chan struct{}
}

const (
	followIdle         = 10 * time.Second       // maximum interval between checks for new records
	followPause        = 200 * time.Millisecond // minimum interval between checks for new records
	followMaxBackoff   = time.Minute            // maximum backoff after a failure
	cursorSaveInterval = 5 * time.Second        // how long saving the cursor may be put off if it has barely moved

	changesPerRead  = 512     // number of catalog changes to read at a time
	recordsPerBatch = 64      // number of records whose tiles are fetched in one batch
	maxGaps         = 4 << 10 // limit on failed records awaiting a retry, and likewise on heads
)

// tileFollower stores the tiles that a client needs to verify any committed record or tree head
// against the newest head. It is used by one goroutine.
//
// A record or head whose tiles are unavailable is a gap. The follower skips it and retries later.
//
// Invariant: except for gaps, the tiles of every record before f.next are stored with the widths
// that they have in f.tree. To advance f.tree, only its partial tiles must be fetched again,
// because all other tiles were already full.
type tileFollower struct {
	*shared
	trees    *trees
	history  *history
	progress *followProgress

	next    int64     // sequence number of the next catalog change to process
	tree    tlog.Tree // the tree for which the tiles have been stored so far
	saved   cursor    // the content of the cursor file
	savedAt time.Time // when the cursor was saved

	// recordGaps and headGaps hold the records and tree heads whose tiles could not be fetched.
	// They are keyed by sequence number and by tree size, respectively.
	recordGaps   map[int64]artifact.Record
	headGaps     map[int64]head
	retryAt      time.Time     // when to try fetching those tiles again
	retryBackoff time.Duration // the current pause between two retries
}

// runFollower stores the tiles of newly committed records and tree heads until ctx is done. See
// [tileFollower].
func (db *DB) runFollower(ctx context.Context) {
	f := db.newFollower()
	backoff := time.Second
	for ctx.Err() == nil {
		wake := db.config.Changes.Wake()
		err := db.catchPanic("hold tiles", func() error { return f.catchUp(ctx) })
		db.progress.set(f, err)

		pause := followPause
		if err != nil && ctx.Err() == nil {
			db.config.Log.Warn("tiles of committed records are not stored yet",
				"behind", db.progress.status().Behind, "err", err)
			pause = jitter(backoff)
			backoff = min(2*backoff, followMaxBackoff)
		} else {
			backoff = time.Second
		}

		task.Sleep(ctx, pause)
		select {
		case <-ctx.Done():
		case <-wake:
		case <-time.After(followIdle):
		}
	}

	f.saveCursor()
}

func (db *DB) newFollower() *tileFollower {
	f := &tileFollower{
		shared:     db.shared,
		trees:      db.trees,
		history:    db.history,
		progress:   db.progress,
		savedAt:    time.Now(),
		recordGaps: make(map[int64]artifact.Record),
		headGaps:   make(map[int64]head),
	}

	c, err := db.config.Tiles.cursor()
	if err != nil {
		db.config.Log.Warn("checking the tiles of all records again", "err", err)
	}
	f.next = c.next
	f.tree = c.tree
	f.saved = c
	return f
}

// catchUp fetches and stores the tiles for all tree heads and records that were committed since the
// last call.
func (f *tileFollower) catchUp(ctx context.Context) error {
	defer f.saveCursorIfDue()

	if err := f.advanceTree(ctx); err != nil {
		return err
	}
	f.fillGaps(ctx)

	for ctx.Err() == nil {
		changes, next, err := f.readChanges(ctx)
		if err != nil || next == f.next {
			return err
		}

		for batch := range slices.Chunk(changes, recordsPerBatch) {
			// Advance to the newest head first, because the batch may contain records that were
			// committed after f.tree.
			if err := f.advanceTree(ctx); err != nil {
				return err
			}
			if err := f.storeBatch(ctx, batch); err != nil {
				return err
			}
			if err := f.config.Tiles.Flush(); err != nil {
				return err
			}

			f.next = batch[len(batch)-1].Seq + 1
			f.progress.set(f, nil)
		}

		f.next = next
		f.saveCursorIfDue()
	}
	return ctx.Err()
}

// readChanges reads up to changesPerRead catalog changes, and returns the ones that belong to this
// database. It also returns the sequence number at which to continue.
func (f *tileFollower) readChanges(ctx context.Context) (changes []artifact.Change, next int64, err error) {
	end, err := f.config.Changes.Next(ctx)
	if err != nil {
		return nil, 0, fmt.Errorf("changes of %s: %w", f.name, err)
	}

	f.progress.setEnd(end)
	if end < f.next {
		f.restart(fmt.Errorf("%d changes were covered, and there are %d", f.next, end))
		return nil, 0, fmt.Errorf("the catalog was replaced: %w", artifact.ErrUnavailable)
	}

	read, last := 0, f.next-1
	for c, err := range f.config.Changes.Records(ctx, f.name, f.next) {
		if err != nil {
			return nil, 0, fmt.Errorf("changes of %s from %d: %w", f.name, f.next, err)
		}

		last = c.Seq
		if c.Manifest.Record.Database == f.name {
			changes = append(changes, c)
		}

		read++
		if read == changesPerRead {
			return changes, last + 1, nil
		}
	}
	return changes, max(last+1, end), nil
}

// advanceTree advances f.tree to the newest committed head, storing the tiles that prove the old
// tree to be a prefix of the new one.
func (f *tileFollower) advanceTree(ctx context.Context) error {
	current, err := f.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || current.Tree == f.tree {
		return err
	}

	if f.tree.N > current.N {
		f.restart(fmt.Errorf("the tree had %d records, and has %d", f.tree.N, current.N))
	}

	ctx, cancel := context.WithTimeout(ctx, 2*fetchTimeout)
	defer cancel()
	if f.tree.N > 0 {
		err := f.trees.ensureEdge(ctx, f.tree, current.Tree, mayFetch)
		if errors.Is(err, errNotPrefix) {
			f.restart(err)
		} else if err != nil {
			return err
		}
	}

	if err := f.trees.ensureEdge(ctx, current.Tree, current.Tree, mayFetch); err != nil {
		return err
	}
	f.storeHeadTiles(ctx, current)
	if err := f.config.Tiles.Flush(); err != nil {
		return err
	}

	f.tree = current.Tree
	return nil
}

// storeHeadTiles stores the tiles needed to verify each head committed between f.tree and the
// newest one, because another node may have served any of them to a client. A head whose tiles are
// unavailable is added to f.headGaps for a retry.
func (f *tileFollower) storeHeadTiles(ctx context.Context, current head) {
	// After this many consecutive failures, the remaining heads are deferred without an attempt.
	const maxFailures = 16

	failed := 0
	for h := current; len(f.headGaps) < maxGaps; {
		older, err := f.history.committedBelow(ctx, h.N)
		if err != nil || older.N <= f.tree.N {
			return
		}

		h = older
		if failed < maxFailures && f.trees.ensureEdge(ctx, h.Tree, current.Tree, mayFetch) == nil {
			failed = 0
			continue
		}
		failed++
		f.headGaps[h.N] = h
	}
}

// restart discards the follower's progress, so that it checks the tiles of all records again.
func (f *tileFollower) restart(cause error) {
	f.config.Log.Warn("checking the tiles of all records again", "err", cause)
	f.next, f.tree = 0, tlog.Tree{}
	clear(f.recordGaps)
	clear(f.headGaps)
	f.saveCursor()
}

// storeBatch stores the tiles for a batch of records. Records that fail are added to f.recordGaps
// for a retry. If all of them fail, it returns an error instead.
func (f *tileFollower) storeBatch(ctx context.Context, batch []artifact.Change) error {
	err := f.storeRecordTiles(ctx, batch)
	if err == nil || ctx.Err() != nil {
		return err
	}

	var bad []artifact.Change
	for _, c := range batch {
		if recordErr := f.storeRecordTiles(ctx, []artifact.Change{c}); recordErr != nil {
			err = recordErr
			bad = append(bad, c)
		}
	}
	if len(bad) == len(batch) || len(f.recordGaps)+len(bad) > maxGaps || ctx.Err() != nil {
		return err
	}

	for _, c := range bad {
		f.recordGaps[c.Seq] = c.Manifest.Record
		f.config.Log.Warn("tiles of a committed record are not stored yet",
			"module", c.Manifest.Module.Path, "version", c.Manifest.Module.Version, "err", err)
	}
	return nil
}

// storeRecordTiles fetches and stores the tiles for a batch of records, by reading each record's
// hash as a client with an empty cache would.
func (f *tileFollower) storeRecordTiles(ctx context.Context, batch []artifact.Change) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	records := make([]artifact.Record, len(batch))
	for i, c := range batch {
		records[i] = c.Manifest.Record
	}
	// Reading the hashes, as a client with an empty cache would, fetches and stores the tiles.
	return checkRecords(f.tree, f.trees.view(ctx, f.tree), records, artifact.ErrUnavailable)
}

// fillGaps retries, with backoff, the records and heads whose tiles were unavailable.
func (f *tileFollower) fillGaps(ctx context.Context) {
	if len(f.recordGaps)+len(f.headGaps) == 0 || time.Now().Before(f.retryAt) {
		return
	}

	for _, seq := range slices.Sorted(maps.Keys(f.recordGaps)) {
		c := artifact.Change{Seq: seq, Manifest: artifact.Manifest{Record: f.recordGaps[seq]}}
		if f.storeRecordTiles(ctx, []artifact.Change{c}) == nil {
			delete(f.recordGaps, seq)
		}
	}
	for n, h := range f.headGaps {
		if f.trees.ensureEdge(ctx, h.Tree, f.tree, mayFetch) == nil {
			delete(f.headGaps, n)
		}
	}

	if len(f.recordGaps)+len(f.headGaps) == 0 {
		f.retryBackoff = 0
	}
	f.retryBackoff = min(max(2*f.retryBackoff, followIdle), 10*followMaxBackoff)
	f.retryAt = time.Now().Add(jitter(f.retryBackoff))
}

// cursor returns the position from which to resume after a restart. The list of records whose tiles
// could not be fetched is kept only in memory, so the position does not move past the first of
// them.
func (f *tileFollower) cursor() cursor {
	c := cursor{next: f.next, tree: f.tree}
	for seq := range f.recordGaps {
		c.next = min(c.next, seq)
	}
	return c
}

// saveCursorIfDue saves the follower's position in the catalog's changes if it has moved far, or
// has not been saved for a while.
func (f *tileFollower) saveCursorIfDue() {
	movedFar := f.cursor().next >= f.saved.next+changesPerRead
	if movedFar || time.Since(f.savedAt) >= cursorSaveInterval {
		f.saveCursor()
	}
}

// saveCursor writes the cursor file, unless it is up to date.
func (f *tileFollower) saveCursor() {
	c := f.cursor()
	if c == f.saved {
		return
	}

	if err := f.config.Tiles.setCursor(c); err != nil {
		f.config.Log.Warn("tile cursor not saved", "err", err)
		return
	}
	f.saved, f.savedAt = c, time.Now()
}
