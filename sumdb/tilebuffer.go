package sumdb

import (
	"bytes"

	"golang.org/x/mod/sumdb/tlog"
)

// maxBuffered is the maximum number of unwritten tiles that are held in memory. Together they take
// at most 8 MiB.
const maxBuffered = 1024

// PutOrBuffer is like Put, but keeps the tiles in memory if they cannot be written. Clients thus
// get a response even if the disk is full, hung or broken. Buffered tiles are readable, but not
// durable until Flush succeeds.
func (s *TileStore) PutOrBuffer(tiles []tlog.Tile, data [][]byte) error {
	err := s.Put(tiles, data)
	if err == nil || s.readOnly {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	// If the buffer is full, discard its contents. Those tiles will be fetched again when they are
	// needed.
	if len(s.buffered)+len(tiles) > maxBuffered {
		clear(s.buffered)
	}
	for i, t := range tiles {
		if k := keyOf(t); len(s.buffered[k]) < len(data[i]) {
			s.buffered[k] = bytes.Clone(data[i])
		}
	}
	return nil
}

// Flush writes the tiles that PutOrBuffer left in memory. It returns the same errors as Put.
func (s *TileStore) Flush() error {
	s.mu.Lock()
	var tiles []tlog.Tile
	var data [][]byte
	for k, b := range s.buffered {
		tiles = append(tiles, tlog.Tile{H: tileHeight, L: k.level, N: k.number, W: len(b) / tlog.HashSize})
		data = append(data, b)
	}
	s.mu.Unlock()

	if len(tiles) == 0 {
		return nil
	}
	if err := s.Put(tiles, data); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for i, t := range tiles {
		// Keep a tile that has grown in the meantime, because its new hashes are not on disk yet.
		if k := keyOf(t); len(s.buffered[k]) == len(data[i]) {
			delete(s.buffered, k)
		}
	}
	return nil
}

func (s *TileStore) bufferedTile(k tileKey) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buffered[k]
}
