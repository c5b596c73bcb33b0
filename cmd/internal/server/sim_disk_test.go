package server

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

// simDisk is the blob storage of one machine. It tracks what a power cut would lose: contents of
// files that were not fsynced, and changes of directories that were not fsynced. It outlives the
// processes of its node, because the kernel keeps the writes of a killed process.
//
// Writes go to a real directory at once, so that they can be read. image builds the state after a
// power cut.
type simDisk struct {
	mu      sync.Mutex
	rng     *rand.Rand               // guarded by mu, like all fields below
	dirty   map[string]bool          // files whose contents are not durable
	blobs   map[string]bool          // names of blobs
	changes []nameChange             // directory changes that are not durable yet, in order
	stored  map[artifact.Digest]bool // blobs whose bytes and names are durable

	removed func(artifact.Digest) // called for each deleted intact blob, with mu held
	full    bool                  // there is no space
	failing error                 // the next fsync fails with this, once
	slow    time.Duration         // extra time of an fsync

	nextRead atomic.Int64 // how long the next read of a download takes
	slowLog  atomic.Int64 // extra time of a write to the Raft log or the catalog

	logFault simLogFault // the injected fault for writes of the log and the catalog
	logUntil time.Time   // when logFault ends
}

// simLogFault is a fault of the writes to the Raft log and the catalog.
type simLogFault string

const (
	simAllFull     simLogFault = "no write has room"
	simCatalogFull simLogFault = "only the log has room, in its free pages"
	simLogFails    simLogFault = "a write of the log or the catalog fails"
)

var simLogFaults = []simLogFault{simAllFull, simCatalogFull, simLogFails}

// nameChange is a change of a directory.
type nameChange struct {
	dir      string
	from, to string // a rename; if only to is set, a new directory
}

func newSimDisk(seed uint64, removed func(artifact.Digest)) *simDisk {
	return &simDisk{removed: removed, rng: rand.New(rand.NewPCG(seed, 2)), dirty: map[string]bool{}, blobs: map[string]bool{}, stored: map[artifact.Digest]bool{}}
}

// holds reports whether the blob would survive a power cut.
func (d *simDisk) holds(digest artifact.Digest) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stored[digest]
}

func (d *simDisk) setFull(full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = full
}

// setLogFault begins a fault that lasts for some time.
func (d *simDisk) setLogFault(fault simLogFault, lasts time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.logFault, d.logUntil = fault, time.Now().Add(lasts)
}

// logFull reports whether the disk of the log or the catalog is full. The caller holds mu.
func (d *simDisk) logFull() bool { return d.logFault != simLogFails && time.Now().Before(d.logUntil) }

func (d *simDisk) setSlow(slow time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.slow = slow
}

// failOnce makes the next fsync fail.
func (d *simDisk) failOnce(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failing = err
}

// open returns the disk for the blobs, whose files are below root.
func (m *simMount) open(root *os.Root) disk.Disk {
	m.Disk, m.root = disk.New(root), root
	return m
}

const simBlobs = "blobs/sha256"

// image copies a data directory as it would be after a crash or a power cut. After a power cut, a
// random part of the data that was not durable is missing. No goroutine may be writing.
func (d *simDisk) image(from, to string, power bool) error {
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failing = nil
	if !power {
		return nil
	}
	at := func(name string) string { return filepath.Join(to, filepath.FromSlash(name)) }
	for name := range d.dirty {
		fi, err := os.Lstat(at(name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = os.Truncate(at(name), d.rng.Int64N(fi.Size()+1)*int64(d.rng.IntN(2)))
		}
		if err != nil {
			return err
		}
	}
	for _, c := range slices.Backward(d.changes) {
		if d.rng.IntN(3) == 0 {
			continue // the kernel had written it already
		}
		var err error
		if c.from != "" {
			err = os.Rename(at(c.to), at(c.from))
		} else {
			err = os.RemoveAll(at(c.to))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		delete(d.blobs, c.to)
	}
	clear(d.dirty)
	d.changes = nil
	return nil
}

// rot flips a bit of a random blob below dir, without changing the file's times, and returns the
// blob. ok is false if there is none.
func (d *simDisk) rot(dir string) (digest artifact.Digest, ok bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var all []artifact.Digest
	for digest := range d.stored {
		all = append(all, digest)
	}
	if len(all) == 0 {
		return digest, false, nil
	}
	slices.SortFunc(all, func(a, b artifact.Digest) int { return strings.Compare(a.String(), b.String()) })
	digest = all[d.rng.IntN(len(all))]
	file := filepath.Join(dir, filepath.FromSlash(simBlobs), digest.String()[:2], digest.String())
	fi, err := os.Lstat(file)
	if errors.Is(err, fs.ErrNotExist) || err == nil && fi.Size() == 0 {
		return digest, false, nil
	}
	if err != nil {
		return digest, false, err
	}
	b, err := os.ReadFile(file)
	if err != nil {
		return digest, false, err
	}
	b[d.rng.IntN(len(b))] ^= 1 << d.rng.IntN(8)
	delete(d.stored, digest)
	err = os.WriteFile(file, b, 0o600)
	return digest, true, errors.Join(err, os.Chtimes(file, fi.ModTime(), fi.ModTime()))
}

// simMount is a disk during one boot of a node.
type simMount struct {
	disk.Disk
	root *os.Root
	d    *simDisk

	dead      bool      // guarded by d.mu, like all fields below
	failed    time.Time // first failed write of this boot; zero: none
	firstFull time.Time // first write that found the disk full, in the current fault
	fullUntil time.Time // the end of that fault
}

// beforeWrite is [replicate.Config.BeforeWrite].
func (m *simMount) beforeWrite(what string) error {
	time.Sleep(time.Duration(m.d.slowLog.Load()))

	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	switch {
	case m.dead || !time.Now().Before(m.d.logUntil) || strings.HasPrefix(what, "close") || strings.HasPrefix(what, "fsync"):
		return nil
	case m.d.logFault == simLogFails:
		m.d.logUntil, m.failed = time.Time{}, cmp.Or(m.failed, time.Now())
		return &fs.PathError{Op: "write", Path: "simulated", Err: syscall.EIO}
	case m.d.logFault == simCatalogFull && !strings.HasSuffix(what, "catalog"):
		return nil
	case strings.HasPrefix(what, "note a snapshot"): // only keeps the log short, so its failure stops nothing
	case !m.fullUntil.Equal(m.d.logUntil):
		m.firstFull, m.fullUntil = time.Now(), m.d.logUntil
	}
	return &fs.PathError{Op: "write", Path: "simulated", Err: syscall.ENOSPC}
}

// troubledFor returns how long this process has known that its disk has failed, or is full.
func (m *simMount) troubledFor() (failed, full time.Duration) {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	if !m.failed.IsZero() {
		failed = time.Since(m.failed)
	}
	if m.d.logFull() && m.fullUntil.Equal(m.d.logUntil) {
		full = time.Since(m.firstFull)
	}
	return failed, full
}

// die makes all further disk calls of this process fail.
func (m *simMount) die() {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	m.dead = true
}

// errPower is the error for the disk calls of a dead process.
var errPower = fmt.Errorf("simulated crash: %w", syscall.EIO)

// do runs a disk call under the lock. It fails if the process is dead, or the call needs space on a
// full disk.
func (m *simMount) do(space bool, f func() error) error {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	switch {
	case m.dead:
		return errPower
	case space && (m.d.full || m.d.logFull()):
		return syscall.ENOSPC
	}
	return f()
}

func (m *simMount) Create(name string) (f disk.File, err error) {
	err = m.do(true, func() error {
		if f, err = m.Disk.Create(name); err == nil {
			m.d.dirty[name] = true
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return &simFile{File: f, m: m, name: name}, nil
}

func (m *simMount) Rename(from, to string) error {
	return m.do(false, func() error {
		m.leaves(from)
		if err := m.Disk.Rename(from, to); err != nil {
			return err
		}
		if m.d.dirty[from] {
			m.d.dirty[to] = true
		} else {
			delete(m.d.dirty, to)
		}
		delete(m.d.dirty, from)
		m.d.forget(from)
		if _, ok := blobNamed(to); ok {
			m.d.blobs[to] = true
		}
		m.d.changes = append(m.d.changes, nameChange{dir: path.Dir(to), from: from, to: to})
		return nil
	})
}

func (m *simMount) Remove(name string) error {
	return m.do(false, func() error {
		m.leaves(name)
		if err := m.Disk.Remove(name); err != nil {
			return err
		}
		delete(m.d.dirty, name)
		m.d.forget(name)
		m.d.changes = slices.DeleteFunc(m.d.changes, func(c nameChange) bool { return c.to == name })
		return nil
	})
}

func (m *simMount) Mkdir(name string) error {
	return m.do(true, func() error {
		if err := m.Disk.Mkdir(name); err != nil {
			return err
		}
		m.d.changes = append(m.d.changes, nameChange{dir: path.Dir(name), to: name})
		return nil
	})
}

func (m *simMount) SyncDir(name string) error {
	time.Sleep(m.takes())
	return m.do(false, func() error {
		if err := m.fail(); err != nil {
			return err
		}
		m.d.changes = slices.DeleteFunc(m.d.changes, func(c nameChange) bool { return c.dir == name })
		m.note()
		return nil
	})
}

// takes returns how long an fsync takes.
func (m *simMount) takes() time.Duration {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	return time.Millisecond + m.d.slow + time.Duration(m.d.rng.Int64N(int64(4*time.Millisecond)))
}

// fail returns the injected fsync error, if any, and clears it. The caller holds mu.
func (m *simMount) fail() error {
	err := m.d.failing
	if m.d.failing = nil; err != nil {
		m.failed = cmp.Or(m.failed, time.Now())
	}
	return err
}

// note records the blobs that an fsync of a directory has made durable. The caller holds mu.
func (m *simMount) note() {
	lost := func(name string) bool {
		return slices.ContainsFunc(m.d.changes, func(c nameChange) bool { return c.to == name })
	}
	for name := range m.d.blobs {
		if digest, ok := blobNamed(name); ok && !m.d.dirty[name] && !lost(name) && !lost(path.Dir(name)) {
			m.d.stored[digest] = true
		}
	}
}

// leaves reports an intact blob that is about to be deleted. The caller holds mu.
func (m *simMount) leaves(name string) {
	digest, ok := blobNamed(name)
	if !ok {
		return
	}
	if b, err := fs.ReadFile(m.root.FS(), name); err == nil && sha256.Sum256(b) == digest {
		m.d.removed(digest)
	}
}

// forget drops the state of a deleted name. The caller holds mu.
func (d *simDisk) forget(name string) {
	if digest, ok := blobNamed(name); ok {
		delete(d.blobs, name)
		delete(d.stored, digest)
	}
}

// blobNamed returns which blob has this name.
func blobNamed(name string) (artifact.Digest, bool) {
	digest, err := artifact.ParseDigest(path.Base(name))
	return digest, err == nil && strings.HasPrefix(name, simBlobs+"/")
}

// simFile is a file that is being written.
type simFile struct {
	disk.File
	m    *simMount
	name string
}

func (f *simFile) Write(p []byte) (n int, err error) {
	err = f.m.do(true, func() error {
		f.m.d.dirty[f.name] = true
		n, err = f.File.Write(p)
		return err
	})
	if errors.Is(err, syscall.ENOSPC) {
		n, _ = f.File.Write(p[:len(p)/2]) // a disk that fills up accepts a part
	}
	return n, err
}

func (f *simFile) ReadAt(p []byte, off int64) (int, error) {
	time.Sleep(time.Duration(f.m.d.nextRead.Swap(0)))
	return f.File.ReadAt(p, off)
}

func (f *simFile) Sync() error {
	time.Sleep(f.m.takes())
	return f.m.do(false, func() error {
		if err := f.m.fail(); err != nil {
			return err
		}
		delete(f.m.d.dirty, f.name)
		return nil
	})
}
