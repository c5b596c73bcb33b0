package sumdb

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/lru"
)

const (
	tileHeight = 8                              // tree levels per tile; no other height is supported
	tileWidth  = 1 << tileHeight                // number of hashes in a full tile
	tileBytes  = tileWidth * tlog.HashSize      // size of a full tile
	hotTiles   = 64 << 20                       // size of the in-memory tile cache
	tileTemp   = ".tmp"                         // directory for temporary files
	tileWrites = 8                              // maximum concurrent file writes per batch
	maxTree    = artifact.MaxTreeSize           // maximum number of records in a tree
	maxLevel   = (52 + tileHeight) / tileHeight // number of tile levels in a tree of that size
)

// TileStore is a directory of authenticated tiles:
//
//	tile/8/<level>/<n>   up to 256 hashes of 32 bytes, then their SHA-256, which detects damage
//	.tmp/                files that are being written
//
// Another database's directory may be nested in this one; see validName.
//
// The tree only grows, so a narrow tile is a prefix of every wider one. A file has the widest tile
// that was ever stored, and serves every narrower width. A TileStore is safe for concurrent use.
// Only one process may use the directory.
type TileStore struct {
	root     *os.Root // nil for a read-only store whose directory does not exist
	readOnly bool
	// hot caches the widest known version of tiles that are safely on disk. The cached slices must
	// not be modified.
	hot    *lru.Cache[tileKey, []byte]
	hasher *hasher              // verifies tiles for CheckOffline and Collector
	names  atomic.Uint64        // counter for naming temporary files
	sync   func(*os.File) error // (*os.File).Sync, except in tests
	latch  *disk.Latch          // stops writes after the first fault, and while a write hangs

	mu sync.Mutex
	// busy has a channel for each tile that is being written, which is closed when the write
	// finishes. Guarded by mu.
	busy     map[tileKey]chan struct{}
	unsynced map[tileKey]bool // guarded by mu; tiles renamed into place but awaiting a directory fsync
	// dirs is the set of directories that are known to survive a crash, because their parent has
	// been fsynced. Guarded by mu.
	dirs     map[string]bool
	buffered map[tileKey][]byte // tiles that could not be written to disk yet; guarded by mu
}

// tileKey identifies a tile regardless of its width.
type tileKey struct {
	l int
	n int64
}

func keyOf(t tlog.Tile) tileKey { return tileKey{t.L, t.N} }

func (k tileKey) path() string {
	return tlog.Tile{H: tileHeight, L: k.l, N: k.n, W: tileWidth}.Path()
}

// TilesDir returns the directory of a database's tiles in a data directory or a backup.
func TilesDir(dataDir, database string) string {
	esc, err := module.EscapePath(database)
	if err != nil {
		esc = database
	}
	return filepath.Join(dataDir, "sumdb", filepath.FromSlash(esc))
}

// OpenTiles opens the store in dir, which it creates if necessary.
func OpenTiles(dir string) (*TileStore, error) {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return nil, fmt.Errorf("open tiles: %w", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("open tiles: %w", err)
	}

	s := newTileStore(root)
	if err := s.recover(); err != nil {
		root.Close()
		return nil, fmt.Errorf("open tiles in %s: %w", dir, err)
	}
	return s, nil
}

// OpenTilesReadOnly opens the store in dir without creating, removing or fsyncing anything. Put
// fails. A missing directory is an empty store.
func OpenTilesReadOnly(dir string) (*TileStore, error) {
	root, err := os.OpenRoot(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open tiles: %w", err)
	}
	s := newTileStore(root)
	s.readOnly = true
	return s, nil
}

func newTileStore(root *os.Root) *TileStore {
	return &TileStore{
		root:     root,
		hot:      lru.New[tileKey, []byte](hotTiles),
		hasher:   newHasher(),
		sync:     (*os.File).Sync,
		latch:    disk.NewLatch(disk.HungLimit()),
		busy:     make(map[tileKey]chan struct{}),
		unsynced: make(map[tileKey]bool),
		dirs:     make(map[string]bool),
		buffered: make(map[tileKey][]byte),
	}
}

// Close closes the directory.
func (s *TileStore) Close() error {
	if s.root == nil {
		return nil
	}
	return s.root.Close()
}

// recover removes temporary files, and fsyncs the directories, which a crash may have left
// unsynced.
func (s *TileStore) recover() error {
	if err := s.root.RemoveAll(tileTemp); err != nil {
		return err
	}
	for _, dir := range []string{tileTemp, "tile"} {
		if err := s.root.MkdirAll(dir, 0o777); err != nil {
			return err
		}
	}

	dirs := []string{"."}
	err := fs.WalkDir(s.root.FS(), "tile", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			dirs = append(dirs, name)
		}
		return err
	})
	if err != nil {
		return err
	}

	for _, dir := range dirs {
		if err := s.syncDir(dir); err != nil {
			return err
		}
		s.dirs[dir] = true
	}
	return nil
}

// Cached returns the size of the in-memory tile cache, in bytes.
func (s *TileStore) Cached() int64 { return s.hot.Bytes() }

// Tile returns the bytes of t, which the caller must not change. An error matches [fs.ErrNotExist]
// if the store has no tile that is wide enough, and [artifact.ErrDamaged] if the file is damaged.
// In that case t may exist, and Put replaces the file.
func (s *TileStore) Tile(t tlog.Tile) ([]byte, error) {
	if err := checkTile(t); err != nil {
		return nil, err
	}

	k, size := keyOf(t), t.W*tlog.HashSize
	if b, ok := s.hot.Get(k); ok && len(b) >= size {
		return b[:size:size], nil
	}
	if b := s.bufferedTile(k); len(b) >= size {
		return b[:size:size], nil
	}

	b, err := s.read(k)
	if err != nil {
		return nil, err
	}

	s.mu.Lock()
	if !s.unsynced[k] {
		s.hot.Update(k, b, int64(len(b)), func(old []byte) bool { return len(old) < len(b) })
	}
	s.mu.Unlock()

	if len(b) < size {
		return nil, fs.ErrNotExist
	}
	return b[:size:size], nil
}

// read reads a tile's file from disk. It returns the same errors as [TileStore.Tile].
func (s *TileStore) read(k tileKey) ([]byte, error) {
	if s.root == nil {
		return nil, fs.ErrNotExist
	}

	f, err := s.root.Open(k.path())
	if err != nil {
		return nil, err
	}
	defer f.Close()

	b := make([]byte, tileBytes+sha256.Size+1)
	n, err := io.ReadFull(f, b)
	if err != nil && err != io.ErrUnexpectedEOF && err != io.EOF {
		return nil, fmt.Errorf("%w: %w", err, artifact.ErrDamaged)
	}
	if b, err = parseTileFile(b[:n]); err != nil {
		return nil, err
	}
	return bytes.Clone(b), nil
}

// parseTileFile returns the hashes in a file, without a copy. An error matches [artifact.ErrDamaged].
func parseTileFile(file []byte) ([]byte, error) {
	n := len(file) - sha256.Size
	if n <= 0 || n > tileBytes || n%tlog.HashSize != 0 {
		return nil, fmt.Errorf("file of %d bytes: %w", len(file), artifact.ErrDamaged)
	}

	b, sum := file[:n:n], file[n:]
	if got := sha256.Sum256(b); got != [sha256.Size]byte(sum) {
		return nil, fmt.Errorf("file has the digest %x, want %x: %w", got, sum, artifact.ErrDamaged)
	}
	return b, nil
}

// tileFile returns the contents of the file for the hashes b.
func tileFile(b []byte) []byte {
	sum := sha256.Sum256(b)
	return slices.Concat(b, sum[:])
}

// checkTile checks that a store can hold t.
func checkTile(t tlog.Tile) error {
	validLevel := t.L >= 0 && t.L < maxLevel
	validNumber := t.N >= 0 && t.N <= maxTree>>tileHeight
	validShape := t.H == tileHeight && t.W >= 1 && t.W <= tileWidth
	if !validLevel || !validNumber || !validShape {
		return fmt.Errorf("there is no tile of height %d, level %d, number %d, width %d", t.H, t.L, t.N, t.W)
	}
	return nil
}

// Err returns an error if the store has stopped writing because of a disk fault or a hung write.
func (s *TileStore) Err() error { return s.latch.Err() }

// Slow returns the total duration of recent slow writes, or 0 if the disk is not slow.
func (s *TileStore) Slow() time.Duration { return s.latch.Slow() }

// Share links the store to the health of its disk; see [disk.Latch.Share]. Call it before first
// use.
func (s *TileStore) Share(f *disk.Health) { s.latch.Share(f) }

// errNotStored is matched by all errors that result from failing to write a tile.
var errNotStored = errors.New("store tiles")

// Put stores authenticated tiles durably. An existing file is kept if it already contains the tile.
// A file with different hashes must be damaged, and is replaced.
//
// An error matches [artifact.ErrUnavailable]. After a failed write or fsync, the kernel's copy of
// the file is unknown, so every Put fails until the store is reopened. A full disk, or a write
// that hangs and then completes, does not have this effect.
func (s *TileStore) Put(tiles []tlog.Tile, data [][]byte) error {
	if s.readOnly {
		return fmt.Errorf("store tiles: opened to be read only: %w", artifact.ErrUnavailable)
	}
	// Report a failed disk even if all the tiles are cached and nothing needs writing.
	if err := s.Err(); err != nil {
		return fmt.Errorf("%w: %w: %w", errNotStored, err, artifact.ErrUnavailable)
	}

	batch := make(map[tileKey][]byte)
	for i, t := range tiles {
		if err := checkTile(t); err != nil {
			return err
		}
		if len(data[i]) != t.W*tlog.HashSize {
			return fmt.Errorf("put tile %s of %d bytes", t.Path(), len(data[i]))
		}

		k := keyOf(t)
		if hot, ok := s.hot.Get(k); ok && bytes.HasPrefix(hot, data[i]) {
			continue
		}
		if len(batch[k]) < len(data[i]) {
			batch[k] = data[i]
		}
	}
	if len(batch) == 0 {
		return nil
	}

	keys, err := s.lock(batch)
	defer s.unlock(keys)
	if err == nil {
		err = s.write(keys, batch)
	}
	if err != nil {
		return fmt.Errorf("%w: %w: %w", errNotStored, err, artifact.ErrUnavailable)
	}
	return nil
}

// write writes and fsyncs a batch of tiles. The caller must have locked them.
func (s *TileStore) write(keys []tileKey, batch map[tileKey][]byte) error {
	if err := s.Err(); err != nil { // the disk may have failed while we waited for the locks
		return err
	}

	var g errgroup.Group
	g.SetLimit(tileWrites)
	held := make([][]byte, len(keys)) // the final contents of the files
	for i, k := range keys {
		g.Go(func() error {
			old, err := s.read(k)
			if err == nil && bytes.HasPrefix(old, batch[k]) {
				held[i] = old
				return nil
			}

			b := bytes.Clone(batch[k])
			if err := s.writeFile(k, b); err != nil {
				return err
			}
			held[i] = b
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
		s.hot.Put(k, held[i], int64(len(held[i])), 0)
	}
	return nil
}

// writeFile replaces the file of tile k. The caller must fsync the directory.
func (s *TileStore) writeFile(k tileKey, b []byte) error {
	name := k.path()
	err := s.change("make a directory of tiles", func() error { return s.root.MkdirAll(path.Dir(name), 0o777) })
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
func (s *TileStore) replaceFile(name string, data []byte, before func()) (err error) {
	temp := path.Join(tileTemp, strconv.FormatUint(s.names.Add(1), 10))
	var f *os.File
	err = s.change("create a file", func() (err error) {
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

	err = s.change("write a file", func() error {
		_, err := f.Write(data)
		return err
	})
	if err == nil {
		err = s.fsync(f)
	}
	if closeErr := s.change("close a file", f.Close); err == nil {
		err = closeErr
	}
	if err != nil {
		return err
	}

	before()
	return s.change("rename a file", func() error { return s.root.Rename(temp, name) })
}

// syncParents fsyncs the directories of keys, and the parents of new directories.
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
	f, err := s.root.OpenFile(dir, os.O_RDONLY|disk.NoPoll, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return s.fsync(f)
}

// fsync makes f durable. A failure stops all writes, unless the disk is full: then the temporary
// file is removed, and the next attempt writes another.
func (s *TileStore) fsync(f *os.File) error {
	return s.change("fsync", func() error { return s.fsyncOnce(f) })
}

// fsyncOnce must stay a function of its own. Inside the closure in fsync, the compiler would not
// remove the call of fault.Error, which is empty in a release build.
func (s *TileStore) fsyncOnce(f *os.File) error {
	err := fault.Error(fault.TileFsync)
	if err == nil {
		err = s.sync(f)
	}

	// A full disk normally does not stop later writes, but it must if a directory fsync fails: the
	// rename has happened, and a second fsync could falsely succeed. Formatting with %v keeps
	// [TileStore.change] from recognizing the error as a full disk.
	if disk.IsFull(err) && isDir(f) {
		err = fmt.Errorf("of a directory: %v", err)
	}
	return err
}

// change runs one operation that changes the disk. A failure stops all writes, unless the disk was
// full or too many files were open: those lose no data.
func (s *TileStore) change(what string, f func() error) error {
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

func isDir(f *os.File) bool {
	fi, err := f.Stat()
	return err != nil || fi.IsDir()
}

// lock waits for exclusive access to the tiles of batch, or until the store stops writing, and
// returns the keys that it took. It takes them in order, so two batches cannot deadlock.
func (s *TileStore) lock(batch map[tileKey][]byte) (taken []tileKey, err error) {
	order := func(a, b tileKey) int { return cmp.Or(cmp.Compare(a.l, b.l), cmp.Compare(a.n, b.n)) }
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

			select {
			case <-other:
			case <-s.latch.Writing().Done():
				// The store has stopped writing. Give up, because the writer that holds this tile may
				// never finish.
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
