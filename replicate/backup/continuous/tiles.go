package continuous

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/sumdb"
)

const (
	tilePrefix = "sumdb/"
	tilesEvery = 4 * time.Second
	// tileScanWindow is how long to keep scanning for new tiles after a commit, since the node may
	// still be downloading them.
	tileScanWindow    = time.Minute
	idleTileScanEvery = 10 * time.Minute // how often the directory is scanned while there are no commits
	tileListEvery     = 24 * time.Hour   // how often the bucket is listed, to find lost tiles

	maxTileFailures = 8 // uploadAll gives up after this many failed uploads
)

// A tileUploader copies new and changed tiles from the data directory to the bucket. Tiles only
// ever grow, so comparing sizes is enough to detect a change. It is not safe for concurrent use.
type tileUploader struct {
	w        *Writer
	sizes    map[string]int64 // the size of each tile in the bucket, by name
	archived map[string]bool  // the tiles that the last listing showed in an offline tier
	// applied is the catalog's Raft index as of the previous round, for detecting new commits.
	applied      uint64
	lastCommitAt time.Time // when a new commit was last detected
	listedAt     time.Time // when the bucket was last listed
	scannedAt    time.Time // when the last successful scan for local tiles started
	probedAt     time.Time // when the bucket was last spot-checked for a missing tile
}

// round uploads the tiles that are new or have grown, and returns the delay until the next round.
func (u *tileUploader) round(ctx context.Context) (time.Duration, error) {
	applied, err := u.w.config.Replica.Catalog.Applied(ctx)
	if err != nil {
		return 0, err
	}

	if u.w.needsTileList.Swap(false) {
		// Force both a new listing of the bucket and a scan of the directory.
		u.applied = 0
		u.listedAt = time.Time{}
	}
	if applied != u.applied {
		u.applied = applied
		u.lastCommitAt = time.Now()
	}
	isIdle := u.scannedAt.Sub(u.lastCommitAt) > tileScanWindow
	if isIdle && time.Since(u.scannedAt) < idleTileScanEvery {
		return tilesEvery, nil
	}

	if time.Since(u.listedAt) > tileListEvery || u.isRandomTileLost(ctx) {
		if err := u.list(ctx); err != nil {
			return 0, err
		}
	}

	begin, dir := time.Now(), os.DirFS(u.w.config.Blobs.Dir())
	names, err := u.search(ctx, dir)
	// Wait long enough that scanning the directory uses at most 2% of one CPU.
	wait := max(tilesEvery, 50*time.Since(begin))
	if err != nil {
		return wait, err
	}

	// A server may refuse to overwrite archived tiles, which must not hold up the others.
	var online, archived []string
	for _, name := range names {
		if u.archived[name] {
			archived = append(archived, name)
		} else {
			online = append(online, name)
		}
	}
	if err := cmp.Or(u.uploadAll(ctx, dir, online), u.uploadAll(ctx, dir, archived)); err != nil {
		return wait, err
	}

	u.scannedAt = begin
	return wait, nil
}

// isRandomTileLost spot-checks a random uploaded tile, and reports whether it is missing from the
// bucket. It checks at most once per probeEvery.
func (u *tileUploader) isRandomTileLost(ctx context.Context) bool {
	if time.Since(u.probedAt) < probeEvery {
		return false
	}

	u.probedAt = time.Now()
	for name := range u.sizes { // map iteration picks a random tile
		_, err := u.w.config.Bucket.Stat(ctx, name)
		return needsRewrite(err)
	}
	return false
}

// list refreshes u.sizes from a listing of the bucket, and records a loss if a tile has vanished.
func (u *tileUploader) list(ctx context.Context) error {
	sizes, archived := map[string]int64{}, map[string]bool{}
	for o, err := range u.w.config.Bucket.List(ctx, tilePrefix, "") {
		if err != nil {
			return err
		}
		if o.Archived {
			archived[o.Name] = true
		} else {
			sizes[o.Name] = o.Size
		}
	}

	for name := range u.sizes {
		if _, ok := sizes[name]; !ok {
			u.w.reportLoss(ctx, "tiles in sumdb/")
			break
		}
	}
	u.sizes, u.archived = sizes, archived
	u.listedAt = time.Now()
	return nil
}

// search returns the names of local tiles that are missing from the bucket, or smaller there.
func (u *tileUploader) search(ctx context.Context, dir fs.FS) (names []string, err error) {
	err = fs.WalkDir(dir, strings.TrimSuffix(tilePrefix, "/"), func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && strings.Contains(name, "/tile/") {
			var info fs.FileInfo
			info, err = d.Info()
			if err == nil && info.Size() > u.sizes[name] && info.Size() <= sumdb.MaxTileFile {
				names = append(names, name)
			}
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return ctx.Err()
	})
	return names, err
}

func (u *tileUploader) uploadAll(ctx context.Context, dir fs.FS, names []string) error {
	var g errgroup.Group
	var failures atomic.Int32
	g.SetLimit(parallelUploads)

	// Shuffle, or a few tiles that always fail could use up maxTileFailures every time and starve
	// the rest.
	rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })

	sizes := make([]int64, len(names))
	for i := 0; i < len(names) && ctx.Err() == nil && failures.Load() < maxTileFailures; i++ {
		g.Go(func() error {
			name := names[i]
			data, err := fs.ReadFile(dir, name)
			if err == nil {
				_, _, err = sumdb.ParseTileFile(name[strings.LastIndex(name, "/tile/")+1:], data)
			}
			if err != nil {
				// Skip an unreadable or corrupt tile. This node's scrub will report and repair it.
				return nil
			}

			if err := uploadBytes(ctx, u.w.config.Bucket, name, data); err != nil {
				failures.Add(1)
				return err
			}
			sizes[i] = int64(len(data))
			return nil
		})
	}

	err := g.Wait()
	for i, name := range names {
		// A tile that was never uploaded must stay out of u.sizes, or its absence from the bucket
		// would be reported as a loss.
		if sizes[i] > u.sizes[name] {
			u.sizes[name] = sizes[i]
		}
	}
	return err
}
