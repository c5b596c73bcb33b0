package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// Collector gathers the tiles that a client with an empty cache needs to verify one tree, for a
// backup or a restore. It authenticates every tile against Head before storing it.
type Collector struct {
	Head  tlog.Tree
	Store *TileStore // receives the tiles; tiles that it already has are not fetched
	// From lists the sources to fetch tiles from, in order. Tiles that fail verification against
	// Head are discarded.
	From []Source
}

// Records collects the tiles that verify records. An error matches [artifact.ErrVerification] if
// the tree does not contain a record. If a tile is missing or wrong, the error names the tile and
// the source.
func (c *Collector) Records(ctx context.Context, records []artifact.Record) error {
	return checkRecords(c.Head, c.reader(ctx), records, artifact.ErrVerification)
}

func (c *Collector) reader(ctx context.Context) tlog.HashReaderFunc {
	return func(indexes []int64) ([]tlog.Hash, error) { return c.read(ctx, indexes) }
}

// Edge collects the tiles that prove an older tree to be a prefix of Head. The error matches
// [artifact.ErrVerification] if older is not a prefix.
func (c *Collector) Edge(ctx context.Context, older tlog.Tree) error {
	root, err := tlog.TreeHash(older.N, c.reader(ctx))
	if err == nil && root != older.Hash {
		err = fmt.Errorf("the tree of %d records has the root %v in that of %d records, and its signed head says %v: %w",
			older.N, root, c.Head.N, older.Hash, artifact.ErrVerification)
	}
	return err
}

// read returns the hashes at indexes, using tiles from any source. If that fails, it tries each
// source on its own, since one of them may be serving bad tiles.
func (c *Collector) read(ctx context.Context, indexes []int64) (hashes []tlog.Hash, err error) {
	var errs []error
	for try := 0; try <= len(c.From); try++ {
		r := &collectReader{c: c, ctx: ctx, from: c.From}
		if try > 0 {
			r.from = c.From[try-1 : try]
			r.skipStore = true
		}

		hashes, err := tlog.TileHashReader(c.Head, r).ReadHashes(indexes)
		if err == nil {
			err = r.err
		}
		if err == nil {
			return hashes, nil
		}

		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if r.complete {
			err = fmt.Errorf("tiles of %s do not lead to the signed root of %d records: %w", r.names(), c.Head.N, err)
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// collectReader implements tlog.TileReader for one attempt by a [Collector] to read hashes.
type collectReader struct {
	c         *Collector
	ctx       context.Context
	from      []Source
	skipStore bool
	// complete is set once all tiles have been read. An error after that means that a tile is
	// invalid rather than unavailable.
	complete bool
	err      error // set by SaveTiles, which has no error result
}

func (r *collectReader) names() string {
	var all []string
	if !r.skipStore {
		all = append(all, "the tiles collected so far")
	}
	for _, s := range r.from {
		all = append(all, s.String())
	}
	return strings.Join(all, ", ")
}

func (r *collectReader) Height() int { return tileHeight }

func (r *collectReader) ReadTiles(tiles []tlog.Tile) ([][]byte, error) {
	data := make([][]byte, len(tiles))
	if !r.skipStore {
		for i, t := range tiles {
			data[i], _ = r.c.Store.Tile(t) // a damaged tile is fetched like a missing one
		}
	}

	err := FetchMissing(r.ctx, tiles, data, tileWrites, r.fetch)
	r.complete = err == nil
	return data, err
}

func (r *collectReader) fetch(ctx context.Context, t tlog.Tile) ([]byte, error) {
	var errs []error
	for _, s := range r.from {
		b, err := s.Get(ctx, "/"+t.Path(), tileBytes)
		if err == nil && len(b) != t.W*tlog.HashSize {
			err = fmt.Errorf("it has %d bytes: %w", len(b), artifact.ErrMalformed)
		}
		if err == nil {
			return b, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", s, err))
	}

	if len(errs) == 0 {
		errs = append(errs, errors.New("no source is available"))
	}
	return nil, fmt.Errorf("%s: %w", t.Path(), errors.Join(errs...))
}

func (r *collectReader) SaveTiles(tiles []tlog.Tile, data [][]byte) {
	r.err = r.c.Store.Put(tiles, data)
}

// Source returns the store as a [Source] of tiles with the given name.
func (s *TileStore) Source(name string) Source { return storedTiles{s, name} }

type storedTiles struct {
	store *TileStore
	name  string
}

func (s storedTiles) String() string { return s.name }

func (s storedTiles) Get(_ context.Context, path string, _ int64) ([]byte, error) {
	t, err := tlog.ParseTilePath(strings.TrimPrefix(path, "/"))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, fs.ErrNotExist)
	}
	return s.store.Tile(t)
}
