package repack

import (
	"container/list"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

var errNoSpace = errors.New("the cache has no room for the zip")

// directory stores repacked zips on disk, indexed by the digest of the original zip. It evicts the
// least recently used files to stay within a size limit.
type directory struct {
	Settings
	listErr error // the error from listing Dir; if set, no files are added
	// usedBytes is the total size of the cached files, plus the space reserved for files being
	// written. It is increased only while writeMu is held.
	usedBytes atomic.Int64

	// writeMu is held while files are renamed or deleted. Opening an intact file does not need it,
	// so a hanging disk write does not block readers. It guards the next three fields.
	writeMu     sync.Mutex
	removals    []artifact.Removal // the removed versions last passed to erase
	removed     map[uint64]bool    // the same versions as a set, keyed by versionKey
	undeletable map[string]int64   // names and sizes of files whose deletion must be retried

	mu       sync.Mutex                        // guards the fields below
	byDigest map[artifact.Digest]*list.Element // the key is the digest of the original zip
	recent   list.List                         // LRU list of *file, most recently used first
}

// openDirectory indexes the cached files left by earlier processes. It deletes any that are
// incomplete or unrecognized.
func openDirectory(s Settings) *directory {
	d := &directory{Settings: s, byDigest: map[artifact.Digest]*list.Element{}, undeletable: map[string]int64{}}
	entries, err := os.ReadDir(s.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.listErr = err
	}

	var found []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() {
			found = append(found, info)
		}
	}
	slices.SortFunc(found, func(a, b fs.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })

	for _, info := range found {
		d.usedBytes.Add(info.Size())
		if name, ok := parseFileName(info.Name()); ok && !d.has(name.original) {
			d.insert(&file{fileName: name, size: info.Size()})
		} else {
			d.unlink(info.Name(), info.Size())
		}
	}

	d.shrink(s.Limit)
	return d
}

func (d *directory) path(name string) string { return filepath.Join(d.Dir, name) }

func (d *directory) has(original artifact.Digest) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.byDigest[original] != nil
}

func (d *directory) insert(f *file) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.byDigest[f.original] = d.recent.PushFront(f)
}

// lookUp returns the repacked file for an original zip, or nil, and marks it as recently used.
func (d *directory) lookUp(original artifact.Digest) *file {
	d.mu.Lock()
	defer d.mu.Unlock()
	e := d.byDigest[original]
	if e == nil {
		return nil
	}
	d.recent.MoveToFront(e)
	return e.Value.(*file)
}

// open opens and verifies a repacked zip. It evicts the entry if the file is missing or damaged.
func (d *directory) open(original artifact.Digest) (Zip, error) {
	f := d.lookUp(original)
	if f == nil {
		return Zip{}, errNoSpace
	}

	opened, err := os.OpenFile(d.path(f.String()), os.O_RDONLY|disk.NoPoll, 0)
	if err == nil {
		err = f.check(opened)
		if err == nil {
			return Zip{File: opened, Size: f.size, ETag: f.etag()}, nil
		}
		_ = opened.Close() // closing a read-only file cannot lose data
	}

	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	d.evict(f)
	return Zip{}, err
}

// add creates a file of the given size. The write callback must return the checksum of what it
// wrote.
func (d *directory) add(name fileName, size int64, write func(io.Writer) (uint32, error)) (err error) {
	if err := d.reserve(size); err != nil {
		return err
	}

	tmp, err := d.createTemp()
	if err != nil {
		d.usedBytes.Add(-size)
		return err
	}

	name.sum, err = write(tmp)
	info, statErr := tmp.Stat()
	err = errors.Join(err, statErr, tmp.Close())
	if err == nil && info.Size() != size {
		err = fmt.Errorf("the repacked zip has %d bytes instead of %d", info.Size(), size)
	}

	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	if err == nil {
		err = d.install(tmp.Name(), name)
	}
	if err != nil {
		d.unlink(filepath.Base(tmp.Name()), size) // also releases the reserved space
		return err
	}

	d.insert(&file{fileName: name, size: size, checkedAt: time.Now(), modTime: info.ModTime()})
	return nil
}

func (d *directory) createTemp() (*os.File, error) {
	if err := os.MkdirAll(d.Dir, disk.DirPerm); err != nil {
		return nil, err
	}
	return os.CreateTemp(d.Dir, "zip"+disk.TempMark)
}

// install gives a temporary file its final name, unless its module version has been removed from
// the mirror. The caller must hold d.writeMu.
func (d *directory) install(tmpPath string, name fileName) error {
	if d.removed[name.versionHash] {
		return fmt.Errorf("%w: its version was removed", errNoSpace)
	}
	return os.Rename(tmpPath, d.path(name.String()))
}

// reserve evicts files until the given number of bytes fits, and counts those bytes as used.
func (d *directory) reserve(size int64) error {
	limit := d.currentLimit()
	// Refuse a zip that would take more than half of the cache, so that it cannot evict all the
	// others.
	if size > limit/2 || d.listErr != nil {
		return errNoSpace
	}

	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	if !d.shrink(limit - size) {
		return errNoSpace
	}
	d.usedBytes.Add(size)
	return nil
}

// currentLimit returns the configured size limit, or less if the disk is short of space.
func (d *directory) currentLimit() int64 {
	if d.Spare == nil {
		return d.Limit
	}
	return min(d.Limit, d.usedBytes.Load()+min(d.Spare(), d.Limit))
}

// trim evicts files if the disk is running out of space.
func (d *directory) trim() {
	if d.usedBytes.Load() == 0 {
		return
	}
	limit := d.currentLimit()
	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	d.shrink(limit)
}

// shrink evicts files until their total size is within limit, and reports whether it succeeded. The
// caller must hold d.writeMu.
func (d *directory) shrink(limit int64) bool {
	for d.usedBytes.Load() > limit {
		d.mu.Lock()
		oldest := d.recent.Back()
		d.mu.Unlock()
		if oldest == nil || !d.evict(oldest.Value.(*file)) {
			return false
		}
	}
	return true
}

// evict removes f from the cache, and reports whether the file is gone. The caller must hold
// d.writeMu.
func (d *directory) evict(f *file) bool {
	d.mu.Lock()
	e := d.byDigest[f.original]
	listed := e != nil && e.Value == f
	if listed {
		delete(d.byDigest, f.original)
		d.recent.Remove(e)
	}
	d.mu.Unlock()
	return !listed || d.unlink(f.String(), f.size)
}

// unlink deletes a file. If that fails, its size still counts towards the limit. The caller must
// hold d.writeMu.
func (d *directory) unlink(name string, size int64) bool {
	if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.undeletable[name] = size
		return false
	}
	delete(d.undeletable, name)
	d.usedBytes.Add(-size)
	return true
}

// erase deletes the files of removed versions, and prevents them from being added again. It also
// retries failed deletions. It returns how many files may still contain a removed version.
func (d *directory) erase(removals []artifact.Removal) (remaining int, err error) {
	d.writeMu.Lock()
	defer d.writeMu.Unlock()

	if !slices.Equal(removals, d.removals) {
		d.removals = removals
		d.removed = map[uint64]bool{}
		for _, r := range removals {
			d.removed[versionKey(r.Module)] = true
		}
		for _, f := range d.allFiles() {
			if d.removed[f.versionHash] {
				d.evict(f)
			}
		}
	}

	for name, size := range d.undeletable {
		if d.unlink(name, size) {
			continue
		}

		// A file with an unrecognized name, such as a temporary file, could hold any version.
		parsed, recognized := parseFileName(name)
		if d.removed[parsed.versionHash] || (!recognized && len(removals) > 0) {
			remaining++
			err = fmt.Errorf("%s cannot be deleted", d.path(name))
		}
	}

	// If the directory could not be listed, it may hold a removed version that is not indexed.
	if d.listErr != nil && len(removals) > 0 {
		return remaining + 1, d.listErr
	}
	return remaining, err
}

func (d *directory) allFiles() (files []*file) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for e := d.recent.Front(); e != nil; e = e.Next() {
		files = append(files, e.Value.(*file))
	}
	return files
}
