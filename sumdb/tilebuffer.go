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

	if !s.buffer(tiles, data) {
		// The discarded tiles will be fetched again when they are needed.
		s.mu.Lock()
		clear(s.buffered)
		s.mu.Unlock()
		s.buffer(tiles, data)
	}
	return nil
}

// buffer makes tiles readable until Put has written them. It returns false if the buffer is full.
func (s *TileStore) buffer(tiles []tlog.Tile, data [][]byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.buffered)+len(tiles) > maxBuffered {
		return false
	}

	for i, t := range tiles {
		if k := keyOf(t); !bytes.HasPrefix(s.buffered[k], data[i]) {
			s.buffered[k] = bytes.Clone(data[i])
		}
	}
	return true
}

// unbuffer forgets tiles that are durable. It keeps a tile that has grown in the meantime.
func (s *TileStore) unbuffer(tiles []tlog.Tile, data [][]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for i, t := range tiles {
		if k := keyOf(t); len(s.buffered[k]) <= len(data[i]) {
			delete(s.buffered, k)
		}
	}
}

// putInBackground is like [TileStore.PutOrBuffer], but returns as soon as the tiles are readable. A
// later Put or Flush waits for the write, and reports its failure.
func (s *shared) putInBackground(tiles []tlog.Tile, data [][]byte) error {
	store := s.config.Tiles
	if store.readOnly || !store.buffer(tiles, data) || s.begin() != nil {
		return store.PutOrBuffer(tiles, data)
	}

	go func() {
		defer s.end()
		_ = store.Put(tiles, data)
	}()
	return nil
}

// Flush writes the tiles that are only in memory. It returns the same errors as Put.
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
	return s.Put(tiles, data)
}

func (s *TileStore) bufferedTile(k tileKey) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buffered[k]
}
