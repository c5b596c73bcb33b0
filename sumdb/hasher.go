package sumdb

import (
	"bytes"
	"errors"
	"fmt"
	"math/bits"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/base/lru"
)

// hasherBytes limits the cache of [innerHashes]. It is enough for about 500 full tiles.
const hasherBytes = 8 << 20

// hasher reads hashes from tiles and authenticates each tile against the tree's root, like
// [tlog.TileHashReader]. It caches the subtree hashes that it computes from each tile
// ([innerHashes]), so that proofs that share a tile compute them once.
//
// A tile's validity is never cached. Every read verifies the hashes from the root down to the tile,
// and uses a cache entry only if it was computed from the same tile data.
type hasher struct {
	inner *lru.Cache[tileKey, *innerHashes]
}

func newHasher() *hasher {
	return &hasher{lru.New[tileKey, *innerHashes](hasherBytes)}
}

// innerHashes is a tile with the hashes of all complete subtrees in it.
type innerHashes struct {
	tile   []byte                  // the tile's own hashes, which form level 0
	levels [tileHeight][]tlog.Hash // levels[i] holds the computed hashes of level i+1
}

func newInnerHashes(tile []byte) *innerHashes {
	t := &innerHashes{tile: tile}
	all := make([]tlog.Hash, 0, len(tile)/tlog.HashSize)
	for level := range t.levels {
		begin := len(all)
		for i := range len(tile) / tlog.HashSize >> (level + 1) {
			all = append(all, tlog.NodeHash(t.at(level, 2*i), t.at(level, 2*i+1)))
		}
		t.levels[level] = all[begin:]
	}
	return t
}

func (t *innerHashes) at(level, i int) tlog.Hash {
	if level == 0 {
		return tlog.Hash(t.tile[i*tlog.HashSize:][:tlog.HashSize])
	}
	return t.levels[level-1][i]
}

// innerHashesOf returns the [innerHashes] for tile t, whose content is data. A tile only grows by
// appending hashes, so the cached result for any copy that starts with data can be reused. The
// caller must not modify data afterwards.
func (n *hasher) innerHashesOf(t tlog.Tile, data []byte) *innerHashes {
	if known, ok := n.inner.Get(keyOf(t)); ok && bytes.HasPrefix(known.tile, data) {
		return known
	}

	h := newInnerHashes(data)
	n.inner.Put(keyOf(t), h, 2*int64(len(data)), noExpiry)
	return h
}

// errInconsistent means that a tile's hashes do not match the tree's root hash.
var errInconsistent = errors.New("inconsistent tile")

// read returns the tree's hashes at the given storage indexes. It loads the necessary tiles from r,
// authenticates them, and passes them to r.SaveTiles.
func (n *hasher) read(tree tlog.Tree, r tlog.TileReader, indexes []int64) ([]tlog.Hash, error) {
	p := planOf(tree.N)
	for _, x := range indexes {
		if x < 0 || x >= tlog.StoredHashIndex(0, tree.N) {
			return nil, fmt.Errorf("hash %d is not in the tree of %d records", x, tree.N)
		}
		p.addWithAncestors(tlog.TileForIndex(tileHeight, x))
	}

	data, err := r.ReadTiles(p.tiles)
	if err != nil {
		return nil, err
	}
	if len(data) != len(p.tiles) {
		return nil, fmt.Errorf("%d tiles read, want %d", len(data), len(p.tiles))
	}

	tiles := make(map[tileKey]*innerHashes, len(data))
	for i, t := range p.tiles {
		if len(data[i]) != t.W*tlog.HashSize {
			return nil, fmt.Errorf("tile %s has %d bytes, want %d", t.Path(), len(data[i]), t.W*tlog.HashSize)
		}
		tiles[keyOf(t)] = n.innerHashesOf(t, data[i])
	}

	if rootOf(tree.N, tiles) != tree.Hash {
		return nil, errInconsistent
	}
	// Checking the root has authenticated the partial tiles. Now check each full tile against its
	// hash in the parent tile.
	for _, t := range p.tiles[p.edge:] {
		if tiles[keyOf(t)].at(tileHeight, 0) != hashAt(tiles, tileHeight*(t.L+1), t.N) {
			return nil, fmt.Errorf("%w %s", errInconsistent, t.Path())
		}
	}
	r.SaveTiles(p.tiles, data)

	hashes := make([]tlog.Hash, len(indexes))
	for i, x := range indexes {
		level, at := tlog.SplitStoredHashIndex(x)
		hashes[i] = hashAt(tiles, level, at)
	}
	return hashes, nil
}

// plan lists the tiles that a call to [hasher.read] must load.
type plan struct {
	size  int64 // number of records in the tree
	tiles []tlog.Tile
	edge  int // tiles[:edge] is the tree's right edge: the tiles that are not full
	has   map[tileKey]bool
}

// planOf returns a plan that contains the partial tiles of a tree of the given size.
func planOf(size int64) *plan {
	p := &plan{size: size, has: make(map[tileKey]bool)}
	for l := 0; size>>(l*tileHeight) > 0; l++ {
		hashes := size >> (l * tileHeight)
		if w := int(hashes % tileWidth); w > 0 {
			p.add(tlog.Tile{H: tileHeight, L: l, N: hashes / tileWidth, W: w})
		}
	}
	p.edge = len(p.tiles)
	return p
}

func (p *plan) add(t tlog.Tile) {
	p.has[keyOf(t)] = true
	p.tiles = append(p.tiles, t)
}

// addWithAncestors adds t and its ancestors to the plan, stopping at a tile that is already in it.
// The loop terminates because every full tile has a parent, and the plan starts with all partial
// tiles.
func (p *plan) addWithAncestors(t tlog.Tile) {
	t.W = tileWidth
	for !p.has[keyOf(t)] {
		p.add(t)
		t.L++
		t.N /= tileWidth
	}
}

// hashAt returns the nth hash on a level of the tree. The map must contain its tile.
func hashAt(tiles map[tileKey]*innerHashes, level int, n int64) tlog.Hash {
	inner := level % tileHeight
	wide := tileWidth >> inner // number of hashes that a full tile has at this level
	return tiles[tileKey{level / tileHeight, n / int64(wide)}].at(inner, int(n%int64(wide)))
}

// rootOf computes the root hash of a tree of the given size (RFC 6962, section 2.1). The map must
// contain all of the tree's partial tiles.
func rootOf(size int64, tiles map[tileKey]*innerHashes) (root tlog.Hash) {
	for rest := size; rest > 0; rest &= rest - 1 { // from the smallest complete subtree to the largest
		level := bits.TrailingZeros64(uint64(rest))
		h := hashAt(tiles, level, rest>>level-1)
		if rest != size {
			h = tlog.NodeHash(h, root)
		}
		root = h
	}
	return root
}
