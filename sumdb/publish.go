package sumdb

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// A version is published only after a quorum has stored the tiles that prove its record, and only
// under a committed tree head. These steps let a download wait for one write of tiles and one commit:
//
//  1. Verify proves the record. The tiles are written in the background, and a new head is pending.
//  2. WithHead passes the record and that head to the caller.
//  3. The caller has this node and its peers run StoreTiles.
//  4. The caller commits the head and the version together.

// Verify is like [DB.Record], but waits neither for the disk nor for the commit of a new tree head.
func (db *DB) Verify(ctx context.Context, m module.Version) (artifact.Record, error) {
	r, origin, err := db.records.findWithOrigin(ctx, m)
	db.metrics.countLookup(origin, err)
	return r, err
}

// PublishFunc stores the tiles of r, and then commits its version. If head is nil, r is proven against
// a committed tree head. Otherwise the function must commit that head too, or fail with
// [artifact.ErrStale] if another head came first.
type PublishFunc = func(r artifact.Record, head *artifact.NewHead) error

// WithHead calls publish, with the head that the commit must bring, for a record from [DB.Verify] or [DB.Record].
func (db *DB) WithHead(ctx context.Context, r artifact.Record, publish PublishFunc) error {
	for range maxAdvances {
		h, isPending, _ := db.history.covering(ctx, r.ID) // Commit reports any error
		if !isPending {
			break
		}
		if err := db.publishWithHead(ctx, r, h, publish); !errors.Is(err, artifact.ErrStale) {
			return err
		}
	}

	r, err := db.Commit(ctx, r)
	if err != nil {
		return err
	}
	return publish(r, nil)
}

func (db *DB) publishWithHead(ctx context.Context, r artifact.Record, h head, publish PublishFunc) error {
	current, err := db.history.committed(ctx)
	if err != nil {
		return notFoundAsUnavailable(err)
	}
	if current.N > r.ID {
		return artifact.ErrStale
	}

	v := db.trees.stagingView(ctx, h)
	if r, err = v.prove(r); err != nil {
		return notFoundAsUnavailable(err)
	}
	proof, err := db.advancer.extend(ctx, current, h, v)
	if err != nil {
		return notFoundAsUnavailable(err)
	}

	if err := publish(r, &artifact.NewHead{Note: h.note, Base: current.N, Proof: proof}); err != nil {
		// A peer that refuses the head may have found a fork, which is no loss of the quorum.
		if frozen := db.history.frozen(ctx); errors.Is(frozen, errFrozen) {
			return frozen
		}
		return err
	}
	if db.history.isProven(ctx, r) { // another node may have published the version under another head
		db.advancer.noteAdvance(current, h)
	}
	return nil
}

// Commit takes a verified record, and returns it with a proof against a committed tree head. If only
// a pending head covers the record, Commit commits that head first. Without a quorum, the error
// matches [artifact.ErrNoQuorum].
func (db *DB) Commit(ctx context.Context, r artifact.Record) (artifact.Record, error) {
	if db.history.isProven(ctx, r) {
		return r, nil
	}
	if err := db.history.checkFrozen(ctx); err != nil {
		return r, err
	}

	h, isPending, err := db.history.covering(ctx, r.ID)
	if isPending {
		if err := db.advancer.advanceUntil(ctx, h, r.ID+1); err != nil {
			return r, err
		}
		h, err = db.history.committed(ctx)
	}
	if err != nil {
		return r, notFoundAsUnavailable(err)
	}
	return db.trees.prove(ctx, h, r, mayFetch)
}

// sentTiles returns the tiles to include when asking a peer to call [DB.StoreTiles] for a record:
// the full tiles on levels 0 and 1. The peer usually has the rest, because many records share them.
// A recent record may just have moved the head, so for it the tree's right edge follows.
func sentTiles(r artifact.Record) []tlog.Tile {
	tiles := slices.DeleteFunc(PathTiles(r.TreeSize, r.ID), func(t tlog.Tile) bool { return t.L > 1 })
	if isRecent := len(tiles) < 2; isRecent {
		tiles = append(tiles, EdgeTiles(r.TreeSize)...)
	}
	return tiles
}

// TilesToSend returns the bytes to pass to [DB.StoreTiles] for r: the concatenated tiles, and then the
// signed note of head, unless that is nil. It stops at the first tile that this node cannot read.
func (db *DB) TilesToSend(r artifact.Record, head *artifact.NewHead) (sent []byte) {
	for _, t := range sentTiles(r) {
		b, err := db.config.Tiles.Tile(t)
		if err != nil {
			return sent
		}
		sent = append(sent, b...)
	}

	if head != nil {
		sent = append(sent, head.Note...)
	}
	return sent
}

// parseSent is the inverse of [DB.TilesToSend].
func parseSent(r artifact.Record, sent []byte) (tiles map[tlog.Tile][]byte, note []byte) {
	tiles = make(map[tlog.Tile][]byte)
	for _, t := range sentTiles(r) {
		size := t.W * tlog.HashSize
		if len(sent) < size {
			return tiles, nil
		}
		tiles[t], sent = sent[:size], sent[size:]
	}
	return tiles, sent
}

// StoreTiles writes to disk all tiles needed to verify r against the newest committed head, or against
// the new head in sent. A quorum calls it before r is published, so that the tiles survive the loss of
// a node. sent is the result of [DB.TilesToSend] on the publishing node, and is not trusted.
// StoreTiles fetches any tiles that are still missing.
//
// An error matches [artifact.ErrUnavailable] if this node's catalog is behind or a tile is
// unavailable, and [artifact.ErrVerification] if r is not in the tree.
func (db *DB) StoreTiles(ctx context.Context, r artifact.Record, sent []byte) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	current, err := db.history.committed(ctx)
	if err != nil {
		return notFoundAsUnavailable(err)
	}

	h := current
	tiles, note := parseSent(r, sent)
	if len(note) > 0 && r.TreeSize > current.N {
		if h, err = db.history.openHead(note); err != nil {
			return err
		}
		if h.N != r.TreeSize {
			return fmt.Errorf("a tree head of %d records came with a proof for %d: %w", h.N, r.TreeSize, artifact.ErrMalformed)
		}
		h.from = "another node"
	}

	v := db.trees.stagingView(ctx, h)
	v.firstAttempt.sent = tiles
	if err := checkRecords(h.Tree, v, []artifact.Record{r}, artifact.ErrUnavailable); err != nil {
		return notFoundAsUnavailable(err)
	}
	if h.N > current.N {
		if _, err := db.advancer.extend(ctx, current, h, v); err != nil {
			return notFoundAsUnavailable(err)
		}
	}
	return v.save(db.config.Tiles.Put)
}
