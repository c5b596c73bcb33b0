package sumdb

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"

	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/task"
)

// To store a batch of tiles, Put locks them, writes and fsyncs a temporary file for each, renames
// the files into place, and fsyncs their directories. It caches the tiles in memory only after they
// are durable, so a later Put can safely skip any tile that it finds in the cache.

// errTileWrite is matched by all errors that result from failing to write a tile.
var errTileWrite = errors.New("store tiles")

// Put stores authenticated tiles durably. An existing file is kept if it already contains the tile.
// A file with different hashes must be damaged, and is replaced.
//
// An error matches [artifact.ErrUnavailable]. After a failed write or fsync, the state of the file
// on disk is unknown, so every Put fails until the store is reopened. A full disk, or a write that
// hangs and then completes, does not have this effect.
func (s *TileStore) Put(tiles []tlog.Tile, data [][]byte) error {
	if s.readOnly {
		return fmt.Errorf("store tiles: opened to be read only: %w", artifact.ErrUnavailable)
	}
	// Report a failed disk even if all the tiles are cached and nothing needs writing.
	if err := s.Err(); err != nil {
		return fmt.Errorf("%w: %w: %w", errTileWrite, err, artifact.ErrUnavailable)
	}

	batch := make(map[tileKey][]byte)
	for i, t := range tiles {
		if err := checkTile(t); err != nil {
			return err
		}
		if len(data[i]) != t.W*tlog.HashSize {
			return fmt.Errorf("put tile %s of %d bytes", t.Path(), len(data[i]))
		}

		if k := keyOf(t); !s.isDurable(k, data[i]) && len(batch[k]) < len(data[i]) {
			batch[k] = data[i]
		}
	}

	keys, err := s.lock(batch)
	defer s.unlock(keys)
	if err == nil {
		err = s.write(keys, batch)
	}
	if err != nil {
		return fmt.Errorf("%w: %w: %w", errTileWrite, err, artifact.ErrUnavailable)
	}

	s.unbuffer(tiles, data)
	return nil
}

// isDurable reports whether the cache shows that the hashes in data are on disk.
func (s *TileStore) isDurable(k tileKey, data []byte) bool {
	cached, ok := s.cache.Get(k)
	return ok && bytes.HasPrefix(cached, data)
}

// write writes and fsyncs a batch of tiles. The caller must have locked them.
func (s *TileStore) write(keys []tileKey, batch map[tileKey][]byte) error {
	if err := s.Err(); err != nil { // the disk may have failed while we waited for the locks
		return err
	}

	// The previous holder of a lock has often written the same tile.
	keys = slices.DeleteFunc(slices.Clone(keys), func(k tileKey) bool { return s.isDurable(k, batch[k]) })
	if len(keys) == 0 {
		return nil
	}

	var g errgroup.Group
	g.SetLimit(tileWrites)
	contents := make([][]byte, len(keys)) // the final contents of the files
	for i, k := range keys {
		g.Go(func() error {
			old, err := s.read(k)
			if err == nil && bytes.HasPrefix(old, batch[k]) {
				contents[i] = old
				return nil
			}

			b := bytes.Clone(batch[k])
			if err := s.writeFile(k, b); err != nil {
				return err
			}
			contents[i] = b
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		// Any files that were already renamed into place remain in s.unsynced until a later Put
		// fsyncs their directory.
		return err
	}

	if err := s.syncParents(keys); err != nil {
		return err
	}
	fault.Point(fault.TilesDurable)

	for i, k := range keys {
		s.cache.Put(k, contents[i], int64(len(contents[i])), noExpiry)
	}
	return nil
}

// writeFile replaces the file of tile k. The caller must fsync the directory.
func (s *TileStore) writeFile(k tileKey, b []byte) error {
	name := k.path()
	err := s.runDiskOp("make a directory of tiles", func() error { return s.root.MkdirAll(path.Dir(name), 0o777) })
	if err != nil {
		return err
	}

	return s.replaceFile(name, tileFile(b), func() {
		s.mu.Lock()
		s.unsynced[k] = true
		s.mu.Unlock()
		fault.Point(fault.TileRename)
	})
}

// replaceFile writes and fsyncs a temporary file, and renames it into place. The callback runs just
// before the rename. The caller must fsync the directory.
func (s *TileStore) replaceFile(name string, data []byte, beforeRename func()) (err error) {
	temp := path.Join(tileTemp, strconv.FormatUint(s.tempCounter.Add(1), 10))
	var f *os.File
	err = s.runDiskOp("create a file", func() (err error) {
		f, err = s.root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL|disk.NoPoll, 0o666)
		return err
	})
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.root.Remove(temp))
		}
	}()

	err = s.runDiskOp("write a file", func() error {
		_, err := f.Write(data)
		return err
	})
	if err == nil {
		err = s.fsync(f)
	}
	if closeErr := s.runDiskOp("close a file", f.Close); err == nil {
		err = closeErr
	}
	if err != nil {
		return err
	}

	beforeRename()
	return s.runDiskOp("rename a file", func() error { return s.root.Rename(temp, name) })
}

// syncParents fsyncs the directories that contain the given tiles, and the parent of each directory
// that has not been fsynced before.
func (s *TileStore) syncParents(keys []tileKey) error {
	dirs := make(map[string]bool)
	s.mu.Lock()
	for _, k := range keys {
		dir := path.Dir(k.path())
		dirs[dir] = true
		for ; !s.dirs[dir]; dir = path.Dir(dir) {
			dirs[path.Dir(dir)] = true
		}
	}
	s.mu.Unlock()

	var g errgroup.Group
	g.SetLimit(tileWrites)
	// Fsync concurrently, so that one commit of the file system's journal can cover all
	// directories.
	for dir := range dirs {
		g.Go(func() error { return s.syncDir(dir) })
	}
	if err := g.Wait(); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for dir := range dirs {
		s.dirs[dir] = true
	}
	for _, k := range keys {
		delete(s.unsynced, k)
	}
	return nil
}

func (s *TileStore) syncDir(dir string) error {
	if !disk.CanSyncDir {
		return nil
	}

	f, err := s.root.OpenFile(dir, os.O_RDONLY|disk.NoPoll, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return s.fsync(f)
}

// fsync makes f durable. A failure stops all writes, unless f is a temporary file and the disk is
// full. In that case the caller removes the file, and the next attempt writes a new one.
func (s *TileStore) fsync(f *os.File) error {
	return s.runDiskOp("fsync", func() error { return s.fsyncOnce(f) })
}

// fsyncOnce performs the fsync for [TileStore.fsync]. It must remain a separate function: inside a
// closure, the compiler would not remove the call of fault.Error, which is empty in a release
// build.
func (s *TileStore) fsyncOnce(f *os.File) error {
	err := fault.Error(fault.TileFsync)
	if err == nil {
		err = s.sync(f)
	}

	// A full disk normally does not stop later writes, but it must if a directory fsync fails: the
	// rename has happened, and a second fsync could falsely succeed. Formatting with %v keeps
	// [TileStore.runDiskOp] from recognizing the error as a full disk.
	if disk.IsFull(err) && isDir(f) {
		err = fmt.Errorf("of a directory: %v", err)
	}
	return err
}

// runDiskOp runs one operation that changes the disk. A failure stops all writes, unless the disk
// was full or too many files were open, since neither error loses data.
func (s *TileStore) runDiskOp(what string, f func() error) error {
	err := s.latch.Watch(what, f)
	if err == nil {
		return nil
	}

	err = fmt.Errorf("%s: %w", what, err)
	switch {
	case disk.IsFull(err):
		return fmt.Errorf("%w: %w", artifact.ErrNoSpace, err)
	case disk.IsTransient(err), errors.Is(err, fs.ErrClosed):
		return err
	}

	_ = s.latch.Fail(fmt.Errorf("the tiles are not written any more after a disk fault: %w: %w",
		err, artifact.ErrUnavailable))
	return err
}

// isDir reports whether f is a directory. To be safe, it returns true if Stat fails.
func isDir(f *os.File) bool {
	fi, err := f.Stat()
	return err != nil || fi.IsDir()
}

// lock waits for exclusive access to the tiles of batch, or until the store stops writing, and
// returns the keys that it locked. The caller must unlock them even after an error. Keys are locked
// in sorted order, so two batches cannot deadlock.
func (s *TileStore) lock(batch map[tileKey][]byte) (taken []tileKey, err error) {
	order := func(a, b tileKey) int { return cmp.Or(cmp.Compare(a.level, b.level), cmp.Compare(a.number, b.number)) }
	for _, k := range slices.SortedFunc(maps.Keys(batch), order) {
		for {
			s.mu.Lock()
			other, busy := s.busy[k]
			if !busy {
				s.busy[k] = make(chan struct{})
			}
			s.mu.Unlock()
			if !busy {
				break
			}

			if !task.Await(s.latch.Writing(), other) {
				// The store has stopped writing. Give up, because the writer that holds this tile
				// may never finish.
				return taken, s.Err()
			}
		}
		taken = append(taken, k)
	}
	return taken, nil
}

func (s *TileStore) unlock(keys []tileKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range keys {
		close(s.busy[k])
		delete(s.busy, k)
	}
}
