package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// A mirror without network access gets its tree heads, tiles and records from bundles that an
// operator imports. The importer offers them to the DB through the methods in this file, which
// verify them just like responses from a source.

// ErrGap means that a proof needs a tile that is neither stored locally nor included in the
// imported data.
var ErrGap = errors.New("a tile is missing")

// EdgeTiles returns the partial tiles (the right edge) of a tree of the given size. Every proof
// needs these tiles.
func EdgeTiles(size int64) []tlog.Tile { return planOf(size).tiles }

// PathTiles returns the full tiles on the path from record id towards the root, in a tree of the
// given size. Together with [EdgeTiles], they prove the record. They also prove that the tree
// extends the one whose last record is id.
func PathTiles(size, id int64) []tlog.Tile {
	p := planOf(size)
	if id >= 0 && id < size {
		p.need(tlog.TileForIndex(tileHeight, tlog.StoredHashIndex(0, id)))
	}
	return p.tiles[p.edge:]
}

// ParseTile parses the path of a tile with hashes, such as tile/8/0/001.p/5.
func ParseTile(path string) (tlog.Tile, error) { return parseTilePath("/" + path) }

// offeredTiles is a [Source] that serves the tiles passed to one call of [DB.OfferTiles].
type offeredTiles struct {
	tiles  map[tileKey][]byte
	missed atomic.Bool
}

func (o *offeredTiles) String() string { return "the bundle" }

func (o *offeredTiles) Get(_ context.Context, path string, _ int64) ([]byte, error) {
	t, err := parseTilePath(path)
	b, size := o.tiles[keyOf(t)], t.W*tlog.HashSize
	if err == nil && len(b) >= size {
		return b[:size:size], nil
	}

	o.missed.Store(true)
	return nil, fmt.Errorf("%s lacks %s: %w", o, strings.TrimPrefix(path, "/"), fs.ErrNotExist)
}

// offers gives each offeredTiles source a unique id, so that concurrent requests to different
// bundles are never merged.
var offers atomic.Int32

// withSource returns a copy of the DB's advancer that uses s as an additional source of tiles.
func (db *DB) withSource(s *source) *advancer {
	from := &sources{shared: db.shared, list: append([]*source{s}, db.sources.list...)}
	t := &trees{shared: db.shared, sources: from, hasher: db.trees.hasher, ready: db.trees.ready}
	return &advancer{shared: db.shared, sources: from, trees: t, history: db.history, forkWatch: db.forkWatch}
}

// OfferTiles commits the signed head if it is newer than the committed one. Then it stores those
// tiles that the committed head authenticates. The head may be nil. A tile's parent must be offered
// with it or before it.
//
// If the head is newer and the tiles do not connect it to the committed one, the error matches
// [ErrGap], and the tiles are still stored as far as possible. A head of another history is a fork,
// as from any source.
func (db *DB) OfferTiles(ctx context.Context, signed []byte, tiles map[tlog.Tile][]byte) error {
	offered := &offeredTiles{tiles: make(map[tileKey][]byte, len(tiles))}
	for t, b := range tiles {
		if checkTile(t) != nil || len(b) != t.W*tlog.HashSize {
			return fmt.Errorf("%s has %d bytes: %w", t.Path(), len(b), artifact.ErrMalformed)
		}
		offered.tiles[keyOf(t)] = b
	}

	s := newSource(-int(offers.Add(1)), offered, false)
	adv := db.withSource(s)
	if err := db.history.sync(ctx); err != nil {
		return err
	}
	if err := db.history.checkFrozen(ctx); err != nil {
		return err
	}

	var gap error
	if signed != nil {
		gap = adv.offerHead(ctx, signed, offered)
		if gap != nil && !errors.Is(gap, ErrGap) {
			return gap
		}
	}

	now, err := db.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return gap
	}
	if err != nil {
		return err
	}

	if err := adv.storeOffered(ctx, now, s, tiles); err != nil {
		return err
	}
	if err := db.Tiles.Flush(); err != nil {
		return err
	}
	return gap
}

// offerHead commits the signed head if it is newer than the committed one. Otherwise it only checks
// the head for a fork.
func (adv *advancer) offerHead(ctx context.Context, signed []byte, offered *offeredTiles) error {
	h, err := adv.history.openHead(signed)
	if err != nil {
		return err
	}
	h.from = offered.String()

	now, err := adv.history.committed(ctx)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	older := h.N <= now.N
	if older {
		_, err = adv.history.consistent(ctx, now, h, adv.trees.view(ctx, now.Tree))
	} else {
		err = adv.advance(ctx, h)
	}

	switch {
	case err == nil, isInvalid(err), errors.Is(err, errFrozen), commitMustWait(err), !offered.missed.Load():
		return err
	case older:
		// The imported head is older than ours, and the tiles needed to check it are missing. That
		// is harmless, because records are verified against the committed head.
		return nil
	}
	return fmt.Errorf("%w: %v", ErrGap, err)
}

// storeOffered reads one hash from each tile, which authenticates and stores the tile as a side
// effect. It skips tiles that are too narrow for the committed tree, or whose parent is missing.
func (adv *advancer) storeOffered(ctx context.Context, now head, s *source, tiles map[tlog.Tile][]byte) error {
	var indexes []int64
	for t := range tiles {
		t.W = 1
		if within(t, now.N) {
			indexes = append(indexes, tlog.StoredHashIndex(t.L*tileHeight, t.N<<tileHeight))
		}
	}

	v := adv.trees.view(ctx, now.Tree)
	if _, err := v.read(indexes, attempt{only: s}); err == nil {
		return nil
	}

	for one := range slices.Chunk(indexes, 1) {
		_, err := v.read(one, attempt{only: s})
		if isInvalid(err) || errors.Is(err, errNotStored) || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
	}
	return nil
}

// OfferRecord verifies a lookup response for m using stored tiles, and returns its record with a
// proof against the committed head. The head in the response is ignored. The error matches [ErrGap]
// if the committed head does not cover the record, or a tile is missing.
func (db *DB) OfferRecord(ctx context.Context, m module.Version, lookup []byte) (artifact.Record, error) {
	r, err := offeredRecord(db.name, m, lookup)
	if err != nil {
		return r, err
	}
	if err := db.history.checkFrozen(ctx); err != nil {
		return r, err
	}

	now, err := db.history.committed(ctx)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	if r.ID >= now.N {
		return r, fmt.Errorf("record %d lies beyond the tree of %d records: %w", r.ID, now.N, ErrGap)
	}

	r, err = db.trees.prove(ctx, now, r, false)
	if errors.Is(err, errNotHeld) {
		err = fmt.Errorf("%v: %w", err, ErrGap)
	}
	return r, err
}

// offeredRecord extracts the record from a lookup response for m, without proving it.
func offeredRecord(database string, m module.Version, lookup []byte) (artifact.Record, error) {
	a, err := parseLookup(lookup)
	if err != nil {
		return artifact.Record{}, fmt.Errorf("%v: %w", err, artifact.ErrRefused)
	}
	r := artifact.Record{Database: database, ID: a.id, Text: a.text}
	_, _, err = r.Sums(m)
	return r, err
}

// Size returns the number of records in the newest committed head, or 0 if there is none.
func (db *DB) Size(ctx context.Context) (int64, error) {
	now, err := db.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return now.N, err
}

// Checker verifies records against one signed head, without a catalog or a store. It is safe for
// concurrent use.
type Checker struct {
	name   string
	tree   tlog.Tree
	tile   func(tlog.Tile) ([]byte, error)
	hasher *hasher
}

// NewChecker verifies a signed head with the given key, and returns a Checker for it. Data from the
// tile function is not trusted. That function must not modify a slice after returning it.
func NewChecker(key string, signed []byte, tile func(tlog.Tile) ([]byte, error)) (*Checker, error) {
	v, err := note.NewVerifier(key)
	if err != nil {
		return nil, err
	}
	tree, err := artifact.OpenTreeHead(v, signed)
	if err != nil {
		return nil, err
	}
	return &Checker{v.Name(), tree, tile, newHasher()}, nil
}

// Record verifies a lookup response for m, and returns its record.
func (c *Checker) Record(m module.Version, lookup []byte) (artifact.Record, error) {
	r, err := offeredRecord(c.name, m, lookup)
	if err != nil {
		return r, err
	}

	read := func(indexes []int64) ([]tlog.Hash, error) { return c.hasher.read(c.tree, tileFunc(c.tile), indexes) }
	err = checkRecords(c.tree, tlog.HashReaderFunc(read), []artifact.Record{r}, artifact.ErrRefused)
	if errors.Is(err, errInconsistent) {
		err = fmt.Errorf("%w: %v", errBadTiles, err)
	}
	return r, err
}
