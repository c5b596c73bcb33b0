package sumdbtest

import (
	"fmt"

	"golang.org/x/mod/sumdb/tlog"
)

// The shape of a checksum database's tiles.
const (
	tileHeight   = 8
	tileWidth    = 1 << tileHeight // the number of hashes in a full tile
	maxTileLevel = 7
)

// tileAbove returns the tile at the given level that covers record id. It also returns the byte
// offset, within that tile, of the hash that covers the record. The caller holds mu.
func (d *Database) tileAbove(id int64, level int) (tile tlog.Tile, offset int64) {
	hashIndex := id >> (tileHeight * level)
	hashCount := int64(len(d.records)) >> (tileHeight * level)

	tile = tlog.Tile{H: tileHeight, L: level, N: hashIndex / tileWidth}
	tile.W = int(min(tileWidth, hashCount-tile.N*tileWidth))
	return tile, (hashIndex % tileWidth) * tlog.HashSize
}

// ForgedTile returns the tile that contains record id, with the record's hash replaced by the hash
// of the forged text. It is the test fixture for CVE-2026-56865.
func (d *Database) ForgedTile(id int64, forged string) (path string, data []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()

	const leafLevel = 0
	t, offset := d.tileAbove(id, leafLevel)
	data, err := tlog.ReadTileData(t, d.hashes)
	if err != nil {
		panic(err)
	}

	h := tlog.RecordHash([]byte(forged))
	copy(data[offset:], h[:])
	return t.Path(), data
}

// ForgedPair is like ForgedTile, but also forges the parent tile, and returns both keyed by path.
// The two tiles agree with each other, but not with the signed head. The record's tile must be
// full.
func (d *Database) ForgedPair(id int64, forged string) map[string][]byte {
	path, data := d.ForgedTile(id, forged)
	d.mu.Lock()
	defer d.mu.Unlock()

	const parentLevel = 1
	t, offset := d.tileAbove(id, parentLevel)
	parent, err := tlog.ReadTileData(t, d.hashes)
	if err != nil || len(data) != tileWidth*tlog.HashSize {
		panic(fmt.Sprintf("tile above record %d: %v", id, err))
	}

	// Compute the root of the forged tile by hashing pairs until one hash is left.
	level := make([]tlog.Hash, tileWidth)
	for i := range level {
		copy(level[i][:], data[i*tlog.HashSize:])
	}
	for ; len(level) > 1; level = level[:len(level)/2] {
		for i := range len(level) / 2 {
			level[i] = tlog.NodeHash(level[2*i], level[2*i+1])
		}
	}

	copy(parent[offset:], level[0][:])
	return map[string][]byte{path: data, t.Path(): parent}
}
