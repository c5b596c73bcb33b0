package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/trace"
)

// view is a tlog.HashReader for one tree, which reads tiles from the store or from sources.
// [tlog.TileHashReader] authenticates every tile before it is used or saved. A view is not safe for
// concurrent use.
type view struct {
	trees        *trees
	ctx          context.Context
	tree         tlog.Tree
	mode         fetchMode // whether missing tiles may be fetched from the sources
	firstAttempt attempt   // where ReadHashes looks for tiles on its first attempt

	// staged holds authenticated tiles in memory while the tree is not yet proven consistent with
	// the committed one. If they were stored right away, tiles from a fork could overwrite good
	// ones. If it is nil, tiles are stored immediately.
	staged map[tlog.Tile][]byte
}

// maxStaged limits the number of tiles that a [view] keeps in memory until its tree is proven
// consistent with the committed one. A consistency proof needs at most twice as many tiles as the
// right edges of both trees contain.
const maxStaged = 8 * maxLevel

// errTileMissing means that a tile is not stored and may not be fetched. Its message is meant to be
// appended to the tile's path.
var errTileMissing = fmt.Errorf("is not stored: %w", artifact.ErrUnavailable)

var errBadTiles = fmt.Errorf("tiles do not lead to the signed root: %w", artifact.ErrVerification)

// ReadHashes returns the hashes at indexes. If the tiles fail verification, it retries with each
// source on its own.
func (v *view) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	if v.tree.N <= 0 || v.tree.N > maxTree {
		return nil, fmt.Errorf("tree of %d records: %w", v.tree.N, artifact.ErrVerification)
	}

	hashes, err := v.read(indexes, v.firstAttempt)
	if !errors.Is(err, errBadTiles) {
		return hashes, err
	}

	v.trees.metrics.badTiles.Inc()
	if !v.canFetch() {
		return nil, fmt.Errorf("stored tiles of the tree of %d records of %s do not lead to its root: %w: %w",
			v.tree.N, v.trees.name, artifact.ErrDamaged, artifact.ErrUnavailable)
	}
	return v.retryEachSource(indexes, err)
}

// canFetch reports whether v is allowed to fetch missing tiles, and has a source for them.
func (v *view) canFetch() bool {
	return v.mode == mayFetch && v.trees.sources.hasTileSource()
}

// retryEachSource retries a read that failed with err, with one source at a time. Finally, it tries
// all sources together except those that returned bad tiles.
func (v *view) retryEachSource(indexes []int64, err error) ([]tlog.Hash, error) {
	order := v.trees.sources.order(classTile)
	badSources := make(map[*source]bool)
	for i, s := range order {
		if v.ctx.Err() != nil {
			break
		}
		if ok, _ := v.trees.sources.supported(v.ctx, s); !ok {
			continue
		}

		hashes, readErr := v.readFrom(indexes, s, len(order)-i)
		if readErr == nil {
			return hashes, nil
		}
		if errors.Is(readErr, errBadTiles) {
			v.trees.metrics.badTiles.Inc()
			v.trees.config.Log.Warn("invalid tiles", "source", s.String(), "size", v.tree.N, "err", readErr)
			v.trees.sources.noteBadTiles(s, readErr)
			badSources[s] = true
			err = fmt.Errorf("%s: %w", s, readErr)
		}
	}

	if len(badSources) > 0 && len(badSources) < len(order) && v.ctx.Err() == nil {
		if hashes, err := v.read(indexes, attempt{without: badSources}); err == nil {
			return hashes, nil
		}
	}
	return nil, err
}

// readFrom reads hashes using only the source s. With n sources left to try, it takes at most 1/n
// of the remaining time. If s is a peer, it may lack tiles that this node has, so the first attempt
// uses locally stored tiles too.
func (v *view) readFrom(indexes []int64, s *source, n int) ([]tlog.Hash, error) {
	timed := *v
	ctx, cancel := context.WithTimeout(v.ctx, timeShare(v.ctx, fetchTimeout, n))
	defer cancel()
	timed.ctx = ctx

	if !s.peer {
		return timed.read(indexes, attempt{only: s, skipStore: true})
	}

	hashes, err := timed.read(indexes, attempt{only: s})
	if !errors.Is(err, errBadTiles) {
		return hashes, err
	}

	// The invalid tiles may be our own rather than the peer's, so try again without the local
	// store.
	if hashes, err := timed.read(indexes, attempt{only: s, skipStore: true}); err == nil {
		return hashes, nil
	}
	return nil, err
}

// attempt selects the places to get tiles from during one attempt to read hashes.
type attempt struct {
	only      *source // if not nil, no other source is used
	skipStore bool
	without   map[*source]bool // sources to skip
	peersLast bool             // ask peers last, because they probably lack the tiles too
	// sent holds unverified tiles that a peer included in its request. They are used if the local
	// store lacks them.
	sent map[tlog.Tile][]byte
}

// read makes one attempt to read the given hashes, using the sources that the attempt selects.
func (v *view) read(indexes []int64, a attempt) ([]tlog.Hash, error) {
	r := &tileReader{view: v, attempt: a}
	hashes, err := tlog.TileHashReader(v.tree, r).ReadHashes(indexes)
	badTiles := err != nil && r.complete
	switch {
	case r.err != nil:
		// Saving the tiles failed. Fail the read too, so that no proof depends on tiles that this
		// node does not have.
		return nil, r.err
	case badTiles && a.only != nil && !r.fetched:
		// Nothing was fetched, so the invalid tiles must be local ones. Do not blame the source.
		return nil, fmt.Errorf("tree of %d records of %s: tiles stored here are bad: %v: %w",
			v.tree.N, v.trees.name, err, artifact.ErrUnavailable)
	case badTiles:
		return nil, fmt.Errorf("%w: tree of %d records of %s: %v", errBadTiles, v.tree.N, v.trees.name, err)
	}
	return hashes, err
}

// save passes the tiles that v has kept in memory to put, which stores them. Call it only after the
// tree is proven consistent with the committed one.
func (v *view) save(put func([]tlog.Tile, [][]byte) error) error {
	defer trace.Begin(v.ctx, trace.Store).End()

	tiles := make([]tlog.Tile, 0, len(v.staged))
	data := make([][]byte, 0, len(v.staged))
	for t, b := range v.staged {
		tiles = append(tiles, t)
		data = append(data, b)
	}
	return put(tiles, data)
}

// tileReader implements tlog.TileReader for one call to [view.read].
type tileReader struct {
	*view
	attempt
	fetched bool // whether any tiles were fetched from a source
	// complete is set once all tiles have been read. An error after that means that a tile is
	// invalid rather than unavailable.
	complete bool
	err      error // set by SaveTiles, which has no error result
}

func (r *tileReader) Height() int { return tileHeight }

func (r *tileReader) ReadTiles(tiles []tlog.Tile) ([][]byte, error) {
	data := make([][]byte, len(tiles))
	var missing []int
	// missingErr is returned if the missing tiles cannot be fetched. A damaged tile takes
	// precedence over one that is simply not stored.
	var missingErr error
	for i, t := range tiles {
		if r.skipStore {
			missing = append(missing, i)
			continue
		}

		b, err := r.localTile(t)
		if err == nil {
			data[i] = b
			continue
		}

		missing = append(missing, i)
		if !errors.Is(err, fs.ErrNotExist) {
			missingErr = unreadableTileError(t, err)
			r.trees.config.Log.Warn("stored tile is not readable", "tile", t.Path(), "err", err)
		} else if missingErr == nil {
			missingErr = fmt.Errorf("%s %w", t.Path(), errTileMissing)
		}
	}

	if len(missing) > 0 && !r.canFetch() {
		// No error has been recorded if this attempt bypassed the local store.
		if missingErr == nil {
			missingErr = fmt.Errorf("%s %w", tiles[missing[0]].Path(), errTileMissing)
		}
		return nil, missingErr
	}

	const concurrency = 8
	err := FetchMissing(r.ctx, tiles, data, concurrency, func(ctx context.Context, t tlog.Tile) ([]byte, error) {
		return r.trees.sources.fetchTile(ctx, t, r.attempt)
	})
	if err != nil {
		return nil, err
	}

	r.complete = true
	r.fetched = len(missing) > 0
	return data, nil
}

// localTile returns t from the staged tiles, the store, or the tiles that a peer has sent. If none
// of them has t, it returns the store's error.
func (r *tileReader) localTile(t tlog.Tile) ([]byte, error) {
	if b := r.staged[t]; b != nil {
		return b, nil
	}

	b, err := r.trees.config.Tiles.Tile(t)
	if err != nil && r.sent[t] != nil {
		return r.sent[t], nil
	}
	return b, err
}

// unreadableTileError returns the error for a stored tile that cannot be read. The tile exists, so
// the error is temporary rather than "not found".
func unreadableTileError(t tlog.Tile, err error) error {
	return fmt.Errorf("%s: %w: %w", t.Path(), err, artifact.ErrUnavailable)
}

// SaveTiles stores authenticated tiles. A read with noFetch saves nothing: its tiles came from the
// store, and the read must work when the disk cannot be written.
func (r *tileReader) SaveTiles(tiles []tlog.Tile, data [][]byte) {
	if r.mode == noFetch {
		return
	}
	if r.staged == nil {
		defer trace.Begin(r.ctx, trace.Store).End()
		r.err = r.trees.config.Tiles.PutOrBuffer(tiles, data)
		return
	}
	for i, t := range tiles {
		if len(r.staged) < maxStaged {
			r.staged[t] = data[i]
		}
	}
}
