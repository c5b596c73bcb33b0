package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// To limit CPU and disk load, Scrub sleeps three times as long as it spends reading.
const (
	scrubTiles       = 64 // number of files read between pauses
	scrubPauseFactor = 3
)

// Scrub reads every tile file, and replaces damaged ones with authenticated copies from peers or
// other sources. If no good copy is available, the damaged tile is not served, and the next read or
// Scrub retries the repair. An error means that the files could not be listed.
func (db *DB) Scrub(ctx context.Context) error {
	begin, n := time.Now(), 0
	err := db.config.Tiles.walk(ctx, func(name string) bool {
		if err := db.config.Tiles.checkFile(name); errors.Is(err, artifact.ErrDamaged) {
			db.repair(ctx, name, err)
		}

		n++
		if n%scrubTiles == 0 {
			task.Sleep(ctx, scrubPauseFactor*time.Since(begin))
			begin = time.Now()
		}
		return ctx.Err() == nil
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("tiles of %s: %w", db.name, err)
	}
	return nil
}

func (db *DB) repair(ctx context.Context, name string, damageErr error) {
	db.metrics.damaged.Inc()

	t, err := tlog.ParseTilePath(path.Clean(name))
	if err == nil {
		err = checkTile(t)
	}
	if err != nil {
		db.config.Log.Warn("ignoring an unknown file among the tiles",
			"database", db.name, "file", name, "err", damageErr)
		return
	}

	if err := db.refetch(ctx, t); err != nil {
		db.config.Log.Error("a stored tile is damaged: check the disk; no good copy is available yet",
			"database", db.name, "tile", t.Path(), "damage", damageErr, "err", err)
		return
	}
	db.metrics.repaired.Inc()
	db.config.Log.Warn("a stored tile was damaged: check the disk; the tile is repaired",
		"database", db.name, "tile", t.Path(), "damage", damageErr)
}

// refetch replaces the damaged tile t. It reads t's first hash through a view of the committed
// tree, which fetches, authenticates and stores the tile as a side effect.
func (db *DB) refetch(ctx context.Context, t tlog.Tile) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	current, err := db.history.committed(ctx)
	if err != nil {
		return notFoundAsUnavailable(err)
	}

	index := tlog.StoredHashIndex(t.L*tileHeight, t.N<<tileHeight)
	if index >= tlog.StoredHashIndex(0, current.N) {
		return fmt.Errorf("the tile is in no committed tree: %w", fs.ErrNotExist)
	}

	db.config.Tiles.cache.Delete(keyOf(t)) // otherwise the cached copy would hide the damaged file
	v := db.trees.view(ctx, current.Tree)
	if _, err := v.ReadHashes([]int64{index}); err != nil {
		return err
	}
	return db.config.Tiles.checkFile(keyOf(t).path())
}
