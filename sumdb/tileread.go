package sumdb

import (
	"context"

	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"
)

// FetchMissing completes the result of a [tlog.TileReader]: it fetches tiles[i] wherever data[i] is
// nil. At most limit fetches run at a time; -1 means no limit. The first error cancels the
// remaining fetches. The fetched tiles are not authenticated yet.
func FetchMissing(ctx context.Context, tiles []tlog.Tile, data [][]byte, limit int,
	fetch func(context.Context, tlog.Tile) ([]byte, error)) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(limit)

	for i, t := range tiles {
		if data[i] == nil {
			g.Go(func() (err error) {
				data[i], err = fetch(ctx, t)
				return err
			})
		}
	}
	return g.Wait()
}

// tileFunc is a tlog.TileReader that saves nothing.
type tileFunc func(tlog.Tile) ([]byte, error)

func (tileFunc) Height() int                     { return tileHeight }
func (tileFunc) SaveTiles([]tlog.Tile, [][]byte) {}

func (f tileFunc) ReadTiles(tiles []tlog.Tile) (data [][]byte, err error) {
	data = make([][]byte, len(tiles))
	for i, t := range tiles {
		if data[i], err = f(t); err != nil {
			return nil, err
		}
	}
	return data, nil
}

// EdgeTiles returns the partial tiles (the right edge) of a tree of the given size. Every proof
// needs these tiles.
func EdgeTiles(size int64) (tiles []tlog.Tile) {
	for level, hashes := 0, size; hashes > 0; level, hashes = level+1, hashes/tileWidth {
		if width := int(hashes % tileWidth); width > 0 {
			tiles = append(tiles, tlog.Tile{H: tileHeight, L: level, N: hashes / tileWidth, W: width})
		}
	}
	return tiles
}

// PathTiles returns the full tiles on the path from record id towards the root, in a tree of the
// given size. Together with [EdgeTiles], they prove the record. They also prove that the tree
// extends the earlier tree whose last record is id.
func PathTiles(size, id int64) (tiles []tlog.Tile) {
	if id < 0 || id >= size {
		return nil
	}

	t := tlog.Tile{H: tileHeight, N: id / tileWidth, W: tileWidth}
	for full := size / tileWidth; t.N < full; full /= tileWidth {
		tiles = append(tiles, t)
		t.L++
		t.N /= tileWidth
	}
	return tiles
}

// ParseTile parses the path of a hash tile, such as tile/8/0/001.p/5.
func ParseTile(path string) (tlog.Tile, error) { return parseTilePath("/" + path) }
