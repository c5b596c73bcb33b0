package sumdb

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/lru"
)

const (
	tileHeight     = 8                              // tree levels per tile; no other height is supported
	tileWidth      = 1 << tileHeight                // number of hashes in a full tile
	tileBytes      = tileWidth * tlog.HashSize      // size of a full tile
	tileCacheBytes = 64 << 20                       // size of the in-memory tile cache
	tileTemp       = ".tmp"                         // directory for temporary files
	tileWrites     = 8                              // maximum concurrent file writes per batch
	maxTree        = artifact.MaxTreeSize           // maximum number of records in a tree
	maxLevel       = (52 + tileHeight) / tileHeight // number of tile levels in a tree of that size
)

// TileStore is a directory of authenticated tiles:
//
//	tile/8/<level>/<n>   up to 256 hashes of 32 bytes, then their SHA-256, which detects damage
//	.tmp/                files that are being written
//
// The directory of a database such as example.com/sub is nested in that of example.com. [validName]
// rejects the names for which their files would collide.
//
// The tree only grows, so a narrow tile is a prefix of every wider one. A file contains the widest
// tile that was ever stored, and serves every narrower width. A TileStore is safe for concurrent
// use. Only one process may use the directory.
type TileStore struct {
	root     *os.Root // nil for a read-only store whose directory does not exist
	readOnly bool
	// cache holds the widest known version of tiles that are safely on disk. The cached slices must
	// not be modified.
	cache       lru.Cache[tileKey, []byte]
	tempCounter atomic.Uint64        // counter for naming temporary files
	sync        func(*os.File) error // (*os.File).Sync, except in tests
	latch       *disk.Latch          // stops writes after the first fault, and while a write hangs

	mu sync.Mutex
	// busy has a channel for each tile that is being written, which is closed when the write
	// finishes. Guarded by mu.
	busy     map[tileKey]chan struct{}
	unsynced map[tileKey]bool // guarded by mu; tiles renamed into place but awaiting a directory fsync
	// dirs is the set of directories that are known to survive a crash, because their parent has
	// been fsynced. Guarded by mu.
	dirs     map[string]bool
	buffered map[tileKey][]byte // tiles that are not on disk yet; guarded by mu
}

// tileKey identifies a tile regardless of its width.
type tileKey struct {
	level  int
	number int64
}

func keyOf(t tlog.Tile) tileKey { return tileKey{t.L, t.N} }

func (k tileKey) path() string {
	return tlog.Tile{H: tileHeight, L: k.level, N: k.number, W: tileWidth}.Path()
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
		cache:    lru.New[tileKey, []byte](tileCacheBytes),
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
	// In a backup, a file server may have added directories that this user cannot read.
	if err := s.root.RemoveAll(tileTemp); err != nil && !errors.Is(err, fs.ErrPermission) {
		return err
	}
	for _, dir := range []string{tileTemp, "tile"} {
		if err := s.root.MkdirAll(dir, 0o777); err != nil {
			return err
		}
	}

	dirs := []string{"."}
	err := fs.WalkDir(s.root.FS(), "tile", func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		if name != "tile" && strings.Trim(d.Name(), "x0123456789") != "" {
			return fs.SkipDir
		}
		dirs = append(dirs, name)
		return nil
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
func (s *TileStore) Cached() int64 { return s.cache.Bytes() }

// Tile returns the bytes of t, which the caller must not change. An error matches [fs.ErrNotExist]
// if the store has no tile that is wide enough, and [artifact.ErrDamaged] if the file is damaged. A
// damaged file does not imply that the database lacks t, and a later Put replaces the file.
func (s *TileStore) Tile(t tlog.Tile) ([]byte, error) {
	if err := checkTile(t); err != nil {
		return nil, err
	}

	k, size := keyOf(t), t.W*tlog.HashSize
	if b, ok := s.cache.Get(k); ok && len(b) >= size {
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
		s.cache.Update(k, b, int64(len(b)), func(old []byte) bool { return len(old) < len(b) })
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

// parseTileFile verifies a tile file's checksum and returns its hashes, as a subslice of file. Any
// error matches [artifact.ErrDamaged].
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

// tileFile returns the on-disk form of a tile: its hashes b, followed by their SHA-256.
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

// Share makes the store track disk faults in f, which other components use too. A fault in any of
// them then stops the writes of all; see [disk.Latch.Share]. Call it before using the store.
func (s *TileStore) Share(f *disk.Health) { s.latch.Share(f) }

// MaxTileFile is the size limit of a file in a [TileStore], in bytes.
const MaxTileFile = tileBytes + 64

// ParseTileFile parses a file from a [TileStore]. The error matches [artifact.ErrVerification] if
// name is not a tile path, and [artifact.ErrDamaged] if the content is corrupt.
func ParseTileFile(name string, file []byte) (tlog.Tile, []byte, error) {
	t, err := tlog.ParseTilePath(name)
	if err != nil || checkTile(t) != nil || keyOf(t).path() != name {
		return t, nil, fmt.Errorf("%q is not a tile: %w", name, artifact.ErrVerification)
	}

	b, err := parseTileFile(file)
	if err != nil {
		return t, nil, err
	}
	t.W = len(b) / tlog.HashSize
	return t, b, nil
}
