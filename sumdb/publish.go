package sumdb

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// sentTiles returns the tiles to include when asking a peer to call [DB.StoreTiles] for a record:
// the full tiles on levels 0 and 1. The peer usually has the rest, because many records share them.
// A recent record may just have moved the head, so for it the tree's right edge follows.
func sentTiles(size, id int64) []tlog.Tile {
	tiles := slices.DeleteFunc(PathTiles(size, id), func(t tlog.Tile) bool { return t.L > 1 })
	if isRecent := len(tiles) < 2; isRecent {
		tiles = append(tiles, EdgeTiles(size)...)
	}
	return tiles
}

// TilesToSend returns the concatenated tiles that another node should pass to [DB.StoreTiles] for
// r. It stops at the first tile that this node cannot read.
func (db *DB) TilesToSend(r artifact.Record) (sent []byte) {
	for _, t := range sentTiles(r.TreeSize, r.ID) {
		b, err := db.config.Tiles.Tile(t)
		if err != nil {
			break
		}
		sent = append(sent, b...)
	}
	return sent
}

// StoreTiles writes to disk all tiles needed to verify r against the newest committed head. A node
// that is about to publish r asks its peers to call StoreTiles, so that the tiles survive the loss
// of that node. sent is the result of [DB.TilesToSend] on the publishing node, and is not trusted.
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

	v := db.trees.view(ctx, current.Tree)
	v.firstAttempt.sent = make(map[tlog.Tile][]byte)
	for _, t := range sentTiles(min(r.TreeSize, current.N), r.ID) {
		if size := t.W * tlog.HashSize; len(sent) >= size {
			// Copy the tile, so that the cache does not retain the whole request.
			v.firstAttempt.sent[t] = slices.Clone(sent[:size])
			sent = sent[size:]
		}
	}

	if err := checkRecords(current.Tree, v, []artifact.Record{r}, artifact.ErrUnavailable); err != nil {
		return notFoundAsUnavailable(err)
	}
	if err := db.trees.ensureEdge(ctx, current.Tree, current.Tree, mayFetch); err != nil {
		return err
	}
	return db.config.Tiles.Flush()
}

// Commit takes a record returned by [DB.Record], and returns it with a proof against a committed
// tree head, so that it can be published. If the only head that covers the record is still waiting
// in memory, Commit commits that head first. Without a quorum, the error matches
// [artifact.ErrNoQuorum].
func (db *DB) Commit(ctx context.Context, r artifact.Record) (artifact.Record, error) {
	if err := db.config.Tiles.Flush(); err != nil {
		return r, err
	}

	h, err := db.history.committedBelow(ctx, r.TreeSize+1)
	if err == nil && h.N == r.TreeSize && r.Check(h.Hash) == nil {
		return r, nil
	}

	if err := db.history.checkFrozen(ctx); err != nil {
		return r, err
	}
	current, err := db.history.committed(ctx)
	if err != nil {
		return r, notFoundAsUnavailable(err)
	}

	if current.N <= r.ID {
		waiting, ok := db.history.pending.useForRecord(r.ID)
		if !ok {
			return r, fmt.Errorf("record %d of %s lies beyond the committed tree of %d records; look it up again: %w",
				r.ID, db.name, current.N, artifact.ErrUnavailable)
		}
		if err := db.advancer.advance(ctx, waiting); err != nil {
			return r, err
		}
		if current, err = db.history.committed(ctx); err != nil {
			return r, notFoundAsUnavailable(err)
		}
	}

	return db.trees.prove(ctx, current, r, mayFetch)
}
