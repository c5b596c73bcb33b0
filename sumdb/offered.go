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
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// A mirror without network access gets its tree heads, tiles and records from bundles that an
// operator imports. The importer offers them to the DB through the methods in this file, which
// verify them just like responses from a source.

// ErrGap means that a proof needs a tile that is neither stored locally nor included in the
// imported data.
var ErrGap = errors.New("a tile is missing")

// offeredTiles is a [Source] that serves the tiles passed to one call of [DB.OfferTiles].
type offeredTiles struct {
	tiles  map[tileKey][]byte
	missed atomic.Bool // set once Get was asked for a tile that was not offered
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

// offerCounter gives each offeredTiles source a unique id, so that concurrent requests to different
// bundles are never merged.
var offerCounter atomic.Int32

// withSource returns a copy of the DB's [advancer], which commits newer tree heads. The copy uses s
// as an additional source of tiles.
func (db *DB) withSource(s *source) *advancer {
	from := &sources{shared: db.shared, upstreams: append([]*source{s}, db.sources.upstreams...)}
	t := &trees{
		shared:      db.shared,
		sources:     from,
		storedEdges: db.trees.storedEdges,
	}
	return &advancer{
		shared:    db.shared,
		sources:   from,
		trees:     t,
		history:   db.history,
		forkWatch: db.forkWatch,
	}
}

// OfferTiles commits the signed head if it is newer than the committed one. Then it stores those
// tiles that the committed head authenticates. The head may be nil. A tile's parent must be offered
// in the same call or an earlier one.
//
// If the head is newer and the tiles do not connect it to the committed one, the error matches
// [ErrGap], and the tiles are still stored as far as possible. If the head contradicts the
// committed head, OfferTiles reports a fork.
func (db *DB) OfferTiles(ctx context.Context, signed []byte, tiles map[tlog.Tile][]byte) error {
	offered := &offeredTiles{tiles: make(map[tileKey][]byte, len(tiles))}
	for t, b := range tiles {
		if checkTile(t) != nil || len(b) != t.W*tlog.HashSize {
			return fmt.Errorf("%s has %d bytes: %w", t.Path(), len(b), artifact.ErrMalformed)
		}
		offered.tiles[keyOf(t)] = b
	}

	s := newSource(-int(offerCounter.Add(1)), offered)
	adv := db.withSource(s)
	if err := db.history.sync(ctx); err != nil {
		return err
	}
	if err := db.history.checkFrozen(ctx); err != nil {
		return err
	}

	var headErr error
	if signed != nil {
		headErr = adv.offerHead(ctx, signed, offered)
		if headErr != nil && !errors.Is(headErr, ErrGap) {
			return headErr
		}
	}

	current, err := db.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return headErr
	}
	if err != nil {
		return err
	}

	if err := adv.storeOffered(ctx, current, s, tiles); err != nil {
		return err
	}
	if err := db.config.Tiles.Flush(); err != nil {
		return err
	}
	return headErr
}

// offerHead commits the signed head if it is newer than the committed one. Otherwise it checks
// the head for a fork, and keeps it only for its signatures.
func (adv *advancer) offerHead(ctx context.Context, signed []byte, offered *offeredTiles) error {
	h, err := adv.history.openHead(signed)
	if err != nil {
		return err
	}
	h.from = offered.String()
	adv.history.keepIfLateNote(ctx, h)

	current, err := adv.history.committed(ctx)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	older := h.N <= current.N
	if older {
		_, err = adv.history.proveConsistent(ctx, current, h, adv.trees.view(ctx, current.Tree))
		if err == nil {
			err = adv.keepSecondSignature(ctx, h)
		}
	} else {
		err = adv.advance(ctx, h)
	}

	if err == nil {
		return nil
	}

	// Blame the failure on a tile that the bundle lacks only if nothing else explains it.
	hasOtherCause := isInvalid(err) || errors.Is(err, errFrozen) || commitMustWait(err)
	if hasOtherCause || !offered.missed.Load() {
		return err
	}
	if older {
		// The imported head is older than ours, and the tiles needed to check it are missing. That
		// is harmless, because records are verified against the committed head.
		return nil
	}
	return fmt.Errorf("%w: %v", ErrGap, err)
}

// storeOffered reads one hash from each tile, which authenticates and stores the tile as a side
// effect. It skips tiles that contain fewer hashes than the committed tree requires, or whose
// parent is missing.
func (adv *advancer) storeOffered(ctx context.Context, current head, s *source, tiles map[tlog.Tile][]byte) error {
	var indexes []int64
	for t := range tiles {
		t.W = 1
		if tileInTree(t, current.N) {
			indexes = append(indexes, tlog.StoredHashIndex(t.L*tileHeight, t.N<<tileHeight))
		}
	}

	v := adv.trees.view(ctx, current.Tree)
	if _, err := v.read(indexes, attempt{only: s}); err == nil {
		return nil
	}

	for one := range slices.Chunk(indexes, 1) {
		_, err := v.read(one, attempt{only: s})
		if isInvalid(err) || errors.Is(err, errTileWrite) || ctx.Err() != nil {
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

	current, err := db.history.committed(ctx)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	if r.ID >= current.N {
		return r, fmt.Errorf("record %d lies beyond the tree of %d records: %w", r.ID, current.N, ErrGap)
	}

	r, err = db.trees.prove(ctx, current, r, noFetch)
	if errors.Is(err, errTileMissing) {
		err = fmt.Errorf("%v: %w", err, ErrGap)
	}
	return r, err
}

// offeredRecord extracts the record from a lookup response for m, without proving it.
func offeredRecord(database string, m module.Version, lookup []byte) (artifact.Record, error) {
	a, err := parseLookup(lookup)
	if err != nil {
		return artifact.Record{}, fmt.Errorf("%v: %w", err, artifact.ErrVerification)
	}
	r := artifact.Record{Database: database, ID: a.id, Text: a.text}
	_, _, err = SumsOf(r, m)
	return r, err
}
