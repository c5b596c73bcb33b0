package store

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"testing"

	"modmirror/mirror/base/disk"
)

// unsafeDisk tracks unsynced changes, to lose them in a simulated power failure. It can also
// inject errors. File contents are durable after Sync, and names after SyncDir of their directory.
type unsafeDisk struct {
	disk.Disk
	root *os.Root
	fail func(op, name string) error // before each operation; nil: nothing fails
	hang atomic.Pointer[chan bool]   // each operation waits until it is closed; nil: none does
	slow string                      // the operation that waits

	mu      sync.Mutex
	dead    bool                // guarded by mu, like the fields below; the power is off
	steps   int                 // operations so far
	budget  int                 // the power fails before the operation with this number; 0: never
	dirty   map[string]bool     // files with contents that are not durable
	renames map[string][]move   // by directory: names in it that are not durable
	dirs    map[string][]string // by directory: new subdirectories that are not durable
}

type move struct{ from, to string }

var errPower = errors.New("no power")

func (d *unsafeDisk) step(op, name string) error {
	if gate := d.hang.Load(); gate != nil && op == d.slow {
		<-*gate
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.steps++
	if d.dead || d.steps == d.budget {
		d.dead = true
		return errPower
	}
	if d.fail != nil {
		return d.fail(op, name)
	}
	return nil
}

// note runs f with mu held.
func (d *unsafeDisk) note(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

func (d *unsafeDisk) Create(name string) (disk.File, error) {
	if err := d.step("create", name); err != nil {
		return nil, err
	}
	f, err := d.Disk.Create(name)
	if err != nil {
		return nil, err
	}
	d.note(func() { d.dirty[name] = true })
	return &unsafeFile{File: f, d: d, name: name}, nil
}

func (d *unsafeDisk) Rename(oldname, newname string) error {
	if err := d.step("rename", newname); err != nil {
		return err
	}
	if err := d.Disk.Rename(oldname, newname); err != nil {
		return err
	}
	d.note(func() {
		d.dirty[newname] = d.dirty[oldname]
		delete(d.dirty, oldname)
		dir := path.Dir(newname)
		d.renames[dir] = append(d.renames[dir], move{oldname, newname})
	})
	return nil
}

func (d *unsafeDisk) Remove(name string) error {
	if err := d.step("remove", name); err != nil {
		return err
	}
	return d.Disk.Remove(name)
}

func (d *unsafeDisk) Mkdir(name string) error {
	if err := d.step("mkdir", name); err != nil {
		return err
	}
	d.note(func() { d.dirs[path.Dir(name)] = append(d.dirs[path.Dir(name)], name) })
	return d.Disk.Mkdir(name)
}

func (d *unsafeDisk) SyncDir(name string) error {
	if err := d.step("syncdir", name); err != nil {
		return err
	}
	d.note(func() {
		delete(d.renames, name)
		delete(d.dirs, name)
	})
	return d.Disk.SyncDir(name)
}

// Blob makes each read an operation named "blob".
func (d *unsafeDisk) Blob(f *os.File) io.ReaderAt {
	return &unsafeFile{File: f, d: d, name: f.Name(), blob: true}
}

// cut simulates a power failure: unsynced contents are lost. With undo, unsynced renames are lost
// too. A real kernel may or may not have written them.
func (d *unsafeDisk) cut(t *testing.T, undo bool) {
	t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dead = true
	for name, dirty := range d.dirty {
		if !dirty {
			continue
		}
		if fi, err := d.root.Lstat(name); err == nil {
			f, err := d.root.OpenFile(name, os.O_WRONLY, 0)
			if err == nil {
				err = errors.Join(f.Truncate(fi.Size()/2), f.Close())
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	if !undo {
		return
	}
	for _, dirs := range d.dirs {
		for _, dir := range dirs {
			if err := d.root.RemoveAll(dir); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, moves := range d.renames {
		for _, m := range moves {
			if err := d.root.Rename(m.to, m.from); err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.Fatal(err)
			}
		}
	}
}

type unsafeFile struct {
	disk.File
	d    *unsafeDisk
	name string
	blob bool // the file is a stored blob
}

func (f *unsafeFile) Write(p []byte) (int, error) {
	if err := f.d.step("write", f.name); err != nil {
		n, _ := f.File.Write(p[:len(p)/2]) // a disk that fills up accepts a part
		return n, err
	}
	return f.File.Write(p)
}

func (f *unsafeFile) ReadAt(p []byte, off int64) (int, error) {
	op := "read"
	if f.blob {
		op = "blob"
	}
	if err := f.d.step(op, f.name); err != nil {
		return 0, err
	}
	return f.File.ReadAt(p, off)
}

func (f *unsafeFile) Sync() error {
	if err := f.d.step("fsync", f.name); err != nil {
		return err
	}
	f.d.note(func() { f.d.dirty[f.name] = false })
	return f.File.Sync()
}

// openUnsafe opens a store on a working unsafeDisk, which the test can break later.
func openUnsafe(t *testing.T, dir string) (*Store, *unsafeDisk) {
	t.Helper()
	var d *unsafeDisk
	s, err := OpenOn(dir, func(root *os.Root) disk.Disk {
		d = &unsafeDisk{Disk: disk.New(root), root: root, dirty: map[string]bool{}, renames: map[string][]move{}, dirs: map[string][]string{}}
		return d
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s, d
}

// failing returns a fail function that always fails one kind of operation.
func failing(op string, err error) func(string, string) error {
	return func(o, _ string) error {
		if o == op {
			return err
		}
		return nil
	}
}

// failingOnce is failing for the first time only: a retry would succeed.
func failingOnce(op string, err error) func(string, string) error {
	done := false
	return func(o, _ string) error {
		if o != op || done {
			return nil
		}
		done = true
		return err
	}
}
