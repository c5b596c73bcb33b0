package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/disk"
)

// directory is the data directory of a [Store]. It tracks disk faults, and refuses writes after a
// fault.
//
// Besides blobs, the directory holds small state files, such as scrub.json. They are replaced
// atomically, so a crash leaves either the old or the new contents. If writing a state file fails
// or hangs, the store stops accepting writes, just as it does for a blob.
type directory struct {
	dir   string
	root  *os.Root
	disk  disk.Disk
	latch *disk.Latch
	onAdd atomic.Pointer[func(artifact.Digest)] // see [Store.OnAdd]

	mu       sync.Mutex
	lastFull time.Time // when a write last failed for lack of space; guarded by mu
}

// Dir returns the data directory.
func (d *directory) Dir() string { return d.dir }

// Share makes a disk failure in the store, or in any other user of health, stop the writes of all
// of them; see [disk.Latch.Share]. It must be called before the store is used.
func (d *directory) Share(health *disk.Health) { d.latch.Share(health) }

// Fault disables all further writes because of err, and returns the store's first fault. Running
// out of file descriptors or memory is transient, and does not disable writes. Other packages that
// write to the data directory call Fault too.
func (d *directory) Fault(op string, err error) error {
	if disk.IsTransient(err) {
		return fmt.Errorf("%s: %v: %w", op, err, artifact.ErrUnavailable)
	}
	fault := fmt.Errorf("the store %s stopped writing: %s: %v: %w", d.dir, op, err, artifact.ErrUnavailable)
	return d.latch.Fail(fault)
}

// Writing returns a context that is cancelled when the store stops accepting writes, even
// temporarily. Its cause is the result of Err. Callers use it to stop waiting for downloads that
// could not be stored anyway.
func (d *directory) Writing() context.Context { return d.latch.Writing() }

// Full returns when a write last failed for lack of space, or the zero time. Callers use it to
// detect an exhausted disk quota, under which writes fail although the disk reports free space.
func (d *directory) Full() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lastFull
}

// Watch runs write, which changes a file in the data directory. While write hangs, the store
// refuses other writes.
func (d *directory) Watch(op string, write func() error) error {
	return d.latch.Watch(op, write)
}

// Slow returns the time spent in recent slow disk operations, or 0; see [disk.Latch.Slow].
func (d *directory) Slow() time.Duration { return d.latch.Slow() }

// Err returns nil while the store accepts writes. Otherwise the error describes the fault or the
// hanging write, and matches [artifact.ErrUnavailable].
func (d *directory) Err() error { return d.latch.Err() }

// writeError returns the error for a failed write, and stops all writes unless the disk is only
// full. The result deliberately does not wrap err: if a directory is missing, err matches
// fs.ErrNotExist, which callers would take to mean that the artifact does not exist.
func (d *directory) writeError(op string, err error) error {
	if disk.IsFull(err) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.lastFull = time.Now()
		return fmt.Errorf("%w: %s: %v", artifact.ErrNoSpace, op, err)
	}
	if errors.Is(err, fs.ErrClosed) {
		return fmt.Errorf("%s: the store is closed: %w", op, artifact.ErrUnavailable)
	}
	return d.Fault(op, err)
}

// makeDirs durably creates nested directories, which must be listed outermost first. It does
// nothing if the innermost directory exists.
func (d *directory) makeDirs(names ...string) error {
	if _, err := d.root.Lstat(names[len(names)-1]); err == nil {
		return nil
	}

	for _, name := range names {
		if err := d.disk.Mkdir(name); err != nil && !errors.Is(err, fs.ErrExist) {
			return d.writeError("make the directory "+name, err)
		}
		if err := d.disk.SyncDir(path.Dir(name)); err != nil {
			return d.Fault("fsync the parent of "+name, err)
		}
	}
	return nil
}

// syncMove makes a rename durable. It fsyncs the target directory first, so that a crash can
// duplicate the file but cannot lose it.
func (d *directory) syncMove(toDir, fromDir string) error {
	for _, dir := range []string{toDir, fromDir} {
		if err := d.disk.SyncDir(dir); err != nil {
			return d.Fault("fsync a directory of a blob that was moved", err)
		}
	}
	return nil
}

// unlink removes files, ignoring any that do not exist. It does not fsync.
func (d *directory) unlink(names ...string) error {
	for _, name := range names {
		if err := d.disk.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// readDirNames returns the names in a directory, sorted.
func (d *directory) readDirNames(dir string) ([]string, error) {
	entries, err := fs.ReadDir(d.root.FS(), dir)
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, err
}

// ReadFile returns the contents of a state file. It fails if the file exceeds limit bytes.
func (d *directory) ReadFile(name string, limit int64) ([]byte, error) {
	f, err := d.root.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	b, err := bounded.ReadAll(f, limit)
	if bounded.IsTooLarge(err) {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return b, err
}

// ReadJSON decodes a state file of at most limit bytes into v. If the file is missing, the error
// matches [fs.ErrNotExist].
func (d *directory) ReadJSON(name string, limit int64, v any) error {
	b, err := d.ReadFile(name, limit)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// WriteFile atomically and durably replaces a state file.
func (d *directory) WriteFile(name string, data []byte) error {
	return d.changeFile("write "+name, func() error { return disk.ReplaceIn(d.root, name, data) })
}

// RemoveFile durably removes a state file. A missing file is not an error.
func (d *directory) RemoveFile(name string) error {
	return d.changeFile("remove "+name, func() error {
		if err := d.root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return disk.SyncDirIn(d.root, ".")
	})
}

// changeFile runs f, which changes a state file, unless the store has stopped writing. A failure
// stops all writes, unless the disk is full or the store is closed.
func (d *directory) changeFile(op string, f func() error) error {
	if err := d.Err(); err != nil {
		return err
	}

	err := d.Watch(op, f)
	switch {
	case err == nil:
		return nil
	case disk.IsFull(err) || errors.Is(err, fs.ErrClosed):
		return fmt.Errorf("%s: %v: %w", op, err, artifact.ErrUnavailable)
	}
	return d.Fault(op, err)
}
