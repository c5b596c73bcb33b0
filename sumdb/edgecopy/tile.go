package edgecopy

import (
	"context"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/sumdb"
)

const (
	tileHeight = 8
	tileWidth  = 1 << tileHeight
	// maxDataTile is the size limit for a data tile, in bytes. Such a tile holds up to 256 records
	// of at most three lines each.
	maxDataTile = 1 << 20
)

func (c *logCopy) getTile(ctx context.Context, t tlog.Tile) ([]byte, error) {
	size := t.W * tlog.HashSize
	data, err := c.get(ctx, t.Path(), int64(size))
	if err == nil && len(data) != size {
		return nil, fmt.Errorf("the primary mirror's %s has %d bytes, want %d: %w",
			t.Path(), len(data), size, artifact.ErrMalformed)
	}
	return data, err
}

// tile returns t, fetching it if necessary. The tree must be verified and must contain t.
func (c *logCopy) tile(ctx context.Context, tree tlog.Tree, t tlog.Tile) ([]byte, error) {
	if data, err := c.tiles.Tile(t); err == nil {
		return data, nil
	}

	// Reading one of the tile's hashes fetches, verifies and stores the whole tile.
	first := tlog.StoredHashIndex(t.L*tileHeight, t.N<<tileHeight)
	if _, err := c.reader(ctx, tree, fromCentre).ReadHashes([]int64{first}); err != nil {
		return nil, err
	}

	data, err := c.tiles.Tile(t)
	return data, artifact.NotAbsent(err)
}

// origin specifies whether a reader may fetch tiles or must use only stored ones.
type origin bool

const (
	fromDisk   origin = false
	fromCentre origin = true // fetch missing tiles from the centre
)

var errNotStored = fmt.Errorf("a head or tile is not stored: %w", artifact.ErrUnavailable)

// reader reads authenticated hashes of one tree, and stores the tiles that it fetches. It is not
// safe for concurrent use.
type reader struct {
	copy *logCopy
	ctx  context.Context
	tree tlog.Tree
	from origin

	staged    map[tlog.Tile][]byte // if not nil, tiles are collected here instead of being stored
	skipStore bool
	err       error // the error of the last ReadTiles
}

func (c *logCopy) reader(ctx context.Context, tree tlog.Tree, from origin) *reader {
	return &reader{copy: c, ctx: ctx, tree: tree, from: from}
}

// ReadHashes implements [tlog.HashReader].
func (r *reader) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	hashes, err := tlog.TileHashReader(r.tree, r).ReadHashes(indexes)
	badTiles := err != nil && r.err == nil
	if badTiles && r.from == fromCentre && !r.skipStore {
		// The stored tiles may be from the other side of a fork, so retry with fresh tiles from the
		// centre.
		r.skipStore = true
		return r.ReadHashes(indexes)
	}
	if badTiles {
		return nil, fmt.Errorf("tiles of %s do not lead to the signed root of %d records: %v: %w",
			r.copy.name, r.tree.N, err, artifact.ErrVerification)
	}
	return hashes, err
}

// Height implements [tlog.TileReader].
func (r *reader) Height() int { return tileHeight }

// ReadTiles implements [tlog.TileReader].
func (r *reader) ReadTiles(tiles []tlog.Tile) ([][]byte, error) {
	data := make([][]byte, len(tiles))
	for i, t := range tiles {
		data[i] = r.staged[t]
		if data[i] == nil && !r.skipStore {
			data[i], _ = r.copy.tiles.Tile(t) // a damaged tile is fetched like a missing one
		}
	}

	// No concurrency limit is needed here, because logCopy.get already enforces one.
	const noLimit = -1
	r.err = sumdb.FetchMissing(r.ctx, tiles, data, noLimit, r.fetch)
	return data, r.err
}

func (r *reader) fetch(ctx context.Context, t tlog.Tile) ([]byte, error) {
	if r.from == fromDisk {
		return nil, errNotStored
	}

	data, err := r.copy.getTile(ctx, t)
	return data, artifact.NotAbsent(err)
}

// SaveTiles implements [tlog.TileReader].
func (r *reader) SaveTiles(tiles []tlog.Tile, data [][]byte) {
	switch {
	case r.staged != nil:
		for i, t := range tiles {
			r.staged[t] = data[i]
		}
	case r.from == fromCentre:
		// PutOrBuffer fails only for a read-only store, and this one is writable.
		_ = r.copy.tiles.PutOrBuffer(tiles, data)
	}
}

// saveStaged moves the tiles collected in r.staged to the tile store. Call it only after their tree
// has been proven consistent with the tree that this node already trusts.
func (r *reader) saveStaged() {
	var tiles []tlog.Tile
	var data [][]byte
	for t, b := range r.staged {
		tiles = append(tiles, t)
		data = append(data, b)
	}

	r.staged = nil
	r.SaveTiles(tiles, data)
}
