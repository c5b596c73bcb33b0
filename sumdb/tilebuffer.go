package sumdb

import (
	"bytes"

	"golang.org/x/mod/sumdb/tlog"
)

// maxBuffered limits the tiles that wait in memory for the disk: 8 MiB of full ones.
const maxBuffered = 1024

// PutOrBuffer is Put for tiles that need not be durable yet, so that a client gets its answer even
// if the disk is full, hangs or has failed. Such tiles stay readable in memory until Flush.
func (s *TileStore) PutOrBuffer(tiles []tlog.Tile, data [][]byte) error {
	err := s.Put(tiles, data)
	if err == nil || s.readOnly {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.buffered)+len(tiles) > maxBuffered { // dropped tiles are fetched again when needed
		clear(s.buffered)
	}
	for i, t := range tiles {
		if k := keyOf(t); len(s.buffered[k]) < len(data[i]) {
			s.buffered[k] = bytes.Clone(data[i])
		}
	}
	return nil
}

// Flush writes the tiles that PutOrBuffer left in memory. Its errors are those of Put.
func (s *TileStore) Flush() error {
	s.mu.Lock()
	var tiles []tlog.Tile
	var data [][]byte
	for k, b := range s.buffered {
		tiles = append(tiles, tlog.Tile{H: tileHeight, L: k.l, N: k.n, W: len(b) / tlog.HashSize})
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
