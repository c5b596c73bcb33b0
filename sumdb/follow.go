package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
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

// Changes is the feed of commits in this node's catalog.
type Changes interface {
	// Records yields the current catalog changes in order, starting at the given sequence number,
	// and stops after an error. It may include changes for databases other than db. The caller must
	// end the iteration before doing any slow work.
	Records(ctx context.Context, db string, from int64) iter.Seq2[artifact.Change, error]

	// Next returns the Seq of the next change. If it decreases, the catalog was replaced.
	Next(ctx context.Context) (int64, error)

	// Wake returns a channel that becomes ready after the next commit, including a tree head's.
	Wake() <-chan struct{}
}

const (
	followIdle  = 10 * time.Second       // maximum interval between checks for new records
	followPause = 200 * time.Millisecond // minimum interval between checks for new records
	followRetry = time.Minute            // maximum backoff after a failure
	followSave  = 5 * time.Second        // how long saving the cursor may be put off if it has barely moved

	followRead  = 512     // number of catalog changes to read at a time
	followBatch = 64      // number of records whose tiles are fetched in one batch
	maxGaps     = 4 << 10 // limit on failed records awaiting a retry, and likewise on heads
)

// follower stores the tiles that a new client needs for every committed record, and the edge of
// every committed head in the shape of the newest. It is used by one goroutine.
//
// A record or head whose tiles are unavailable is a gap. The follower skips it and retries later.
//
// Invariant: except for gaps, the tiles of every record before f.next are stored in the shape of
// f.tree. To advance f.tree, only its right edge must be fetched again, because all other tiles
// were already full.
type follower struct {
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
	recordGaps map[int64]artifact.Record
	headGaps   map[int64]head
	retryAt    time.Time     // when to try fetching those tiles again
	wait       time.Duration // the current pause between two retries
}

// runFollower runs a follower until ctx is done.
func (db *DB) runFollower(ctx context.Context) {
	f := db.newFollower()
	backoff := time.Second
	for ctx.Err() == nil {
		wake := db.Changes.Wake()
		err := db.catchPanic("hold tiles", func() error { return f.pass(ctx) })
		db.progress.set(f, err)

		pause := followPause
		if err != nil && ctx.Err() == nil {
			db.Log.Warn("tiles of committed records are not held yet",
				"behind", db.progress.status().Behind, "err", err)
			pause = jitter(backoff)
			backoff = min(2*backoff, followRetry)
		} else {
			backoff = time.Second
		}

		artifact.Sleep(ctx, pause)
		select {
		case <-ctx.Done():
		case <-wake:
		case <-time.After(followIdle):
		}
	}

	f.save(true)
}

func (db *DB) newFollower() *follower {
	f := &follower{shared: db.shared, trees: db.trees, history: db.history, progress: db.progress, savedAt: time.Now(),
		recordGaps: make(map[int64]artifact.Record), headGaps: make(map[int64]head)}

	c, err := db.Tiles.cursor()
	if err != nil {
		db.Log.Warn("checking the tiles of all records again", "err", err)
	}
	f.next, f.tree, f.saved = c.next, c.tree, c
	return f
}

// pass fetches and stores the tiles for all tree heads and records that were committed since the
// last call.
func (f *follower) pass(ctx context.Context) error {
	defer f.save(false)

	if err := f.follow(ctx); err != nil {
		return err
	}
	f.fillGaps(ctx)

	for ctx.Err() == nil {
		changes, next, err := f.read(ctx)
		if err != nil || next == f.next {
			return err
		}

		for batch := range slices.Chunk(changes, followBatch) {
			// Advance to the newest head first, because the batch may contain records that were
			// committed after f.tree.
			if err := f.follow(ctx); err != nil {
				return err
			}
			if err := f.holdBatch(ctx, batch); err != nil {
				return err
			}
			if err := f.Tiles.Flush(); err != nil {
				return err
			}

			f.next = batch[len(batch)-1].Seq + 1
			f.progress.set(f, nil)
		}

		f.next = next
		f.save(false)
	}
	return ctx.Err()
}

// read reads up to followRead catalog changes, and returns the ones that belong to this database.
// It also returns the sequence number at which to continue.
func (f *follower) read(ctx context.Context) (changes []artifact.Change, next int64, err error) {
	end, err := f.Changes.Next(ctx)
	if err != nil {
		return nil, 0, fmt.Errorf("changes of %s: %w", f.name, err)
	}

	f.progress.setEnd(end)
	if end < f.next {
		f.restart(fmt.Errorf("%d changes were covered, and there are %d", f.next, end))
		return nil, 0, fmt.Errorf("the catalog was replaced: %w", artifact.ErrUnavailable)
	}

	read, last := 0, f.next-1
	for c, err := range f.Changes.Records(ctx, f.name, f.next) {
		if err != nil {
			return nil, 0, fmt.Errorf("changes of %s from %d: %w", f.name, f.next, err)
		}

		last = c.Seq
		if c.Manifest.Record.Database == f.name {
			changes = append(changes, c)
		}

		read++
		if read == followRead {
			return changes, last + 1, nil
		}
	}
	return changes, max(last+1, end), nil
}

// follow advances f.tree to the newest committed head, storing the tiles that connect the two.
func (f *follower) follow(ctx context.Context) error {
	now, err := f.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || now.Tree == f.tree {
		return err
	}

	if f.tree.N > now.N {
		f.restart(fmt.Errorf("the tree had %d records, and has %d", f.tree.N, now.N))
	}

	ctx, cancel := context.WithTimeout(ctx, 2*fetchBudget)
	defer cancel()
	if f.tree.N > 0 {
		err := f.trees.holdEdge(ctx, f.tree, now.Tree, true)
		if errors.Is(err, errOtherTree) {
			f.restart(err)
		} else if err != nil {
			return err
		}
	}

	if err := f.trees.holdEdge(ctx, now.Tree, now.Tree, true); err != nil {
		return err
	}
	f.followHeads(ctx, now)
	if err := f.Tiles.Flush(); err != nil {
		return err
	}

	f.tree = now.Tree
	return nil
}

// followHeads stores the tiles needed to verify each head committed between f.tree and the newest
// one, because another node may have served any of them to a client. A head whose tiles are
// unavailable is added to f.headGaps for a retry.
func (f *follower) followHeads(ctx context.Context, now head) {
	// After this many consecutive failures, the remaining heads are deferred without an attempt.
	const maxFailures = 16

	failed := 0
	for h := now; len(f.headGaps) < maxGaps; {
		older, err := f.history.committedBelow(ctx, h.N)
		if err != nil || older.N <= f.tree.N {
			return
		}

		h = older
		if failed < maxFailures && f.trees.holdEdge(ctx, h.Tree, now.Tree, true) == nil {
			failed = 0
			continue
		}
		failed++
		f.headGaps[h.N] = h
	}
}

// restart makes f check all records again.
func (f *follower) restart(why error) {
	f.Log.Warn("checking the tiles of all records again", "err", why)
	f.next, f.tree = 0, tlog.Tree{}
	clear(f.recordGaps)
	clear(f.headGaps)
	f.save(true)
}

// holdBatch stores the tiles for a batch of records. Records that fail are added to f.recordGaps
// for a retry. If all of them fail, it returns an error instead.
func (f *follower) holdBatch(ctx context.Context, batch []artifact.Change) error {
	err := f.holdRecords(ctx, batch)
	if err == nil || ctx.Err() != nil {
		return err
	}

	var bad []artifact.Change
	for _, c := range batch {
		if recordErr := f.holdRecords(ctx, []artifact.Change{c}); recordErr != nil {
			err = recordErr
			bad = append(bad, c)
		}
	}
	if len(bad) == len(batch) || len(f.recordGaps)+len(bad) > maxGaps || ctx.Err() != nil {
		return err
	}

	for _, c := range bad {
		f.recordGaps[c.Seq] = c.Manifest.Record
		f.Log.Warn("tiles of a committed record are not held yet",
			"module", c.Manifest.Module.Path, "version", c.Manifest.Module.Version, "err", err)
	}
	return nil
}

// holdRecords fetches and stores the tiles for a batch of records, by reading each record's hash as
// a client with an empty cache would.
func (f *follower) holdRecords(ctx context.Context, batch []artifact.Change) error {
	ctx, cancel := context.WithTimeout(ctx, fetchBudget)
	defer cancel()
	records := make([]artifact.Record, len(batch))
	for i, c := range batch {
		records[i] = c.Manifest.Record
	}
	return f.trees.holdRecords(ctx, f.tree, records...)
}

// fillGaps retries, with backoff, the records and heads whose tiles were unavailable.
func (f *follower) fillGaps(ctx context.Context) {
	if len(f.recordGaps)+len(f.headGaps) == 0 || time.Now().Before(f.retryAt) {
		return
	}

	for _, seq := range slices.Sorted(maps.Keys(f.recordGaps)) {
		c := artifact.Change{Seq: seq, Manifest: artifact.Manifest{Record: f.recordGaps[seq]}}
		if f.holdRecords(ctx, []artifact.Change{c}) == nil {
			delete(f.recordGaps, seq)
		}
	}
	for n, h := range f.headGaps {
		if f.trees.holdEdge(ctx, h.Tree, f.tree, true) == nil {
			delete(f.headGaps, n)
		}
	}

	if len(f.recordGaps)+len(f.headGaps) == 0 {
		f.wait = 0
	}
	f.wait = min(max(2*f.wait, followIdle), 10*followRetry)
	f.retryAt = time.Now().Add(jitter(f.wait))
}

// save writes the cursor if it has moved far, if the last save is old enough, or if force is set.
func (f *follower) save(force bool) {
	c := cursor{next: f.next, tree: f.tree}
	for seq := range f.recordGaps {
		c.next = min(c.next, seq)
	}

	due := force || c.next >= f.saved.next+followRead || time.Since(f.savedAt) >= followSave
	if c == f.saved || !due {
		return
	}

	if err := f.Tiles.setCursor(c); err != nil {
		f.Log.Warn("tile cursor not saved", "err", err)
		return
	}
	f.saved, f.savedAt = c, time.Now()
}

// FollowStatus reports this node's progress in storing the tiles of committed records.
type FollowStatus struct {
	// Next is the sequence number of the next catalog change to process. The tiles for all earlier
	// changes are stored, except for those counted in Gaps.
	Next   int64
	Behind int64 // number of catalog changes whose tiles are not stored yet
	Gaps   int   // number of records and heads whose tiles could not be fetched
	Size   int64 // size of the tree for which the tiles are stored
	Err    error // the error from the last attempt to fetch tiles, or nil
}

// followProgress publishes the follower's status to other goroutines.
type followProgress struct {
	mu   sync.Mutex
	last FollowStatus // guarded by mu
	next int64        // guarded by mu; the follower's position
	end  int64        // guarded by mu; Seq after the last known change
}

func (p *followProgress) status() FollowStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.last
	s.Next = p.next
	s.Behind = max(p.end-p.next, 0) + int64(s.Gaps)
	return s
}

func (p *followProgress) setEnd(end int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.end = end
}

// set publishes the follower's position and its most recent error.
func (p *followProgress) set(f *follower, err error) {
	p.mu.Lock()
	p.next = f.next
	p.last = FollowStatus{Gaps: len(f.recordGaps) + len(f.headGaps), Size: f.tree.N, Err: err}
	p.mu.Unlock()
	f.metrics.behind.Set(float64(p.status().Behind))
}
