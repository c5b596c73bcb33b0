package own

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/sumdb"
)

const tileHeight = 8

type tile struct {
	tlog.Tile
	size int64 // size of the smallest tree that contains the tile
	data []byte
}

// Tile returns the hashes or records at a path such as tile/8/0/001.p/7. The caller must not change
// them.
//
// A client may have a head from another node that has not arrived here yet, so an active database
// also serves tiles for records that are not signed yet. A restore can discard such records, so the
// response may be cached only if signed is true.
func (db *DB) Tile(ctx context.Context, name, path string) (data []byte, signed bool, err error) {
	t, cached := db.tiles.Get(path)
	if !cached {
		if t.Tile, t.size, err = sumdb.ParseOwnTile(path); err != nil {
			return nil, false, err
		}
	}

	head, err := db.headNow(ctx, name, t.size)
	if head == nil {
		// No signed head covers the tile. If the cluster was restored, it may still be reading the
		// tile's records back from the bucket, so wait for that and check again.
		err = db.awaitTakeover(ctx, name)
		if err == nil {
			head, err = db.headNow(ctx, name, t.size)
		}
	}
	if err != nil {
		return nil, false, err
	}

	if !cached {
		var forwarded bool
		const private = false // whether a forwarded lookup may return a private record; unused for tiles
		t.data, forwarded, err = db.localOrForwarded(ctx, name, path, private,
			func(ctx context.Context) ([]byte, error) {
				return db.awaitTile(ctx, t.Tile)
			})
		if err != nil || forwarded {
			return t.data, false, err
		}
		if t.L >= 0 { // data tiles are not cached, because an auditor reads each only once
			db.tiles.Put(path, t, int64(len(t.data)), 0)
		}
	}
	return t.data, head != nil, nil
}

// awaitTile reads a tile from the log. If the tile is missing, it catches up with the leader before
// reporting that the tile does not exist.
func (db *DB) awaitTile(ctx context.Context, t tlog.Tile) ([]byte, error) {
	waitCtx, cancel := context.WithTimeout(ctx, headWait)
	defer cancel()

	synced := false
	for {
		data, err := db.readTile(ctx, t)
		if synced || !errors.Is(err, fs.ErrNotExist) {
			return data, err
		}

		// Give up if this node cannot catch up.
		if waitCtx.Err() != nil || db.config.CutOff() != nil {
			return nil, fmt.Errorf("%s has not reached this node, which cannot reach a leader: %w",
				t.Path(), artifact.ErrNoQuorum)
		}

		synced = db.config.Sync(waitCtx) == nil
		if !synced {
			task.Sleep(waitCtx, 100*time.Millisecond)
		}
	}
}

func (db *DB) readTile(ctx context.Context, t tlog.Tile) (data []byte, err error) {
	if t.L >= 0 {
		return tlog.ReadTileData(t, db.config.Catalog.Hashes(ctx))
	}

	records, err := db.config.Catalog.Records(ctx, t.N<<tileHeight, t.W)
	for _, l := range records {
		data = append(append(data, l.Text()...), '\n')
	}
	return data, err
}
