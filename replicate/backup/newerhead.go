package backup

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/replicate/catalog"
	"modmirror/sumdb"
)

// A public checksum database grows all the time, so the data that a restore replaces nearly always
// has a newer tree head than the backup. The restore keeps that head if it extends the backup's.

// newerHead is such a head, with the tiles that lead from the backup's tree to it.
type newerHead struct {
	head  catalog.KeptHead
	tiles tileRecorder
}

var errContradicts = errors.New("the tree head of the existing mirror contradicts the backup's head")

// canAdvanceTo reports whether c would accept the head old, given a consistency proof.
func (c *checkedCatalog) canAdvanceTo(ctx context.Context, old Database) bool {
	const acked = false
	forks, err := c.Forks(ctx, acked)
	isEarlier := func(db Database) bool { return db.Key == old.Key && db.Size < old.Size }
	return err == nil && len(forks) == 0 && slices.ContainsFunc(c.manifest.Databases, isEarlier)
}

// proveNewerHead reads the newest head of a database from the replaced data, and proves with the
// tiles there that it extends the head of c.
func (r *restore) proveNewerHead(ctx context.Context, c *checkedCatalog, note restoreNote,
	database string) (h newerHead, err error) {
	replaced, err := OpenCatalog(r.replacedDir(note, catalog.Name))
	if err != nil {
		return h, err
	}
	defer replaced.Close() // read-only

	newer, err := headOf(ctx, replaced, database, math.MaxInt64)
	if err != nil {
		return h, err
	}
	err = replaced.Read(ctx, func(tx catalog.Tx) (err error) {
		h.head, err = tx.HeadToKeep(database)
		return err
	})
	if err != nil {
		return h, err
	}

	tilesDir := sumdb.TilesDir("", database)
	h.tiles.from, err = sumdb.OpenTilesReadOnly(filepath.Join(r.replacedDir(note, tilesDir), tilesDir))
	if err != nil {
		return h, err
	}
	defer h.tiles.from.Close() // read-only

	hashes := tlog.TileHashReader(newer, &h.tiles)
	older, err := headOf(ctx, c.Catalog, database, math.MaxInt64)
	if errors.Is(err, os.ErrNotExist) { // a first head needs its tiles, but no proof
		_, err = tlog.TreeHash(newer.N, hashes)
		return h, err
	}
	if err != nil {
		return h, err
	}

	h.head.Base = older.N
	if h.head.Proof, err = tlog.ProveTree(newer.N, older.N, hashes); err != nil {
		return h, err
	}
	if tlog.CheckTree(h.head.Proof, newer.N, newer.Hash, older.N, older.Hash) != nil {
		return h, errContradicts
	}
	return h, nil
}

// replacedDir returns the directory that has the file name of the replaced data. An interrupted
// restore may have moved some or all files aside.
func (r *restore) replacedDir(note restoreNote, name string) string {
	aside := filepath.Join(r.Dir, note.Aside)
	if _, err := os.Stat(filepath.Join(aside, name)); err == nil || note.Moved {
		return aside
	}
	return r.Dir
}

// keepNewerHeads adds the proven heads to the closed catalog at path, and their tiles to the data
// directory.
func (r *restore) keepNewerHeads(path string) error {
	for _, h := range r.newerHeads {
		store, err := sumdb.OpenTiles(sumdb.TilesDir(r.Dir, h.head.Database))
		if err != nil {
			return err
		}
		if err := errors.Join(store.Put(h.tiles.tiles, h.tiles.data), store.Close()); err != nil {
			return err
		}

		if err := catalog.AddHead(path, h.head); err != nil {
			return err
		}
	}
	return nil
}

// tileRecorder is a [tlog.TileReader] that remembers the authenticated tiles.
type tileRecorder struct {
	from  *sumdb.TileStore
	tiles []tlog.Tile
	data  [][]byte
}

// Height returns the height of the tiles in all Go checksum databases.
func (*tileRecorder) Height() int { return 8 }

func (r *tileRecorder) ReadTiles(tiles []tlog.Tile) (data [][]byte, err error) {
	data = make([][]byte, len(tiles))
	for i, tile := range tiles {
		if data[i], err = r.from.Tile(tile); err != nil {
			return nil, err
		}
	}
	return data, nil
}

func (r *tileRecorder) SaveTiles(tiles []tlog.Tile, data [][]byte) {
	r.tiles = append(r.tiles, tiles...)
	r.data = append(r.data, data...)
}
