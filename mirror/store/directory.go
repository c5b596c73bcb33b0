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

// directory is the data directory of a [Store]. It knows whether the disk may be written to.
//
// It also holds the node's small files, such as cursors. After a crash, each has its old content
// or its new one. If a write of such a file fails or hangs, the store stops writing, as for a
// blob.
type directory struct {
	dir     string
	root    *os.Root
	disk    disk.Disk
	latched *disk.Latch
	onAdd   atomic.Pointer[func(artifact.Digest)] // see [Store.OnAdd]

	mu   sync.Mutex
	full time.Time // guarded by mu; see Full
}

// Dir returns the data directory.
func (d *directory) Dir() string { return d.dir }

// Share connects the store to the shared health state of its disk; see [disk.Latch.Share]. It must
// be called before the store is used.
func (d *directory) Share(f *disk.Health) { d.latched.Share(f) }

// Fault disables all further writes because of err, and returns the store's first fault. Running
// out of file descriptors or memory is transient, and does not disable writes. Other packages that
// write to the data directory call Fault too.
func (d *directory) Fault(what string, err error) error {
	if disk.IsTransient(err) {
		return fmt.Errorf("%s: %v: %w", what, err, artifact.ErrUnavailable)
	}
	fault := fmt.Errorf("the store %s stopped writing: %s: %v: %w", d.dir, what, err, artifact.ErrUnavailable)
	return d.latched.Fail(fault)
}

// Writing returns a context that is cancelled when the store stops accepting writes, even
// temporarily. Its cause is the result of Err. Callers use it to stop waiting for downloads that
// could not be stored anyway.
func (d *directory) Writing() context.Context { return d.latched.Writing() }

// Full returns when a write last failed for lack of space, or the zero time. It reveals an
// exhausted disk quota, which the amount of free space does not.
func (d *directory) Full() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.full
}

// Watch runs write, which changes a file in the data directory. While write hangs, the store
// refuses other writes.
func (d *directory) Watch(what string, write func() error) error {
	return d.latched.Watch(what, write)
}

// Slow calls [disk.Latch.Slow].
func (d *directory) Slow() time.Duration { return d.latched.Slow() }

// Err returns nil while the store accepts writes. Otherwise it names the fault or the hanging
// write, and matches [artifact.ErrUnavailable].
func (d *directory) Err() error { return d.latched.Err() }

// writeError returns the error for a failed write, and stops all writes unless the disk is only
// full. It does not wrap err: a missing directory must not look like a missing artifact.
func (d *directory) writeError(what string, err error) error {
	if disk.IsFull(err) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.full = time.Now()
		return fmt.Errorf("%w: %s: %v", artifact.ErrNoSpace, what, err)
	}
	if errors.Is(err, fs.ErrClosed) {
		return fmt.Errorf("%s: the store is closed: %w", what, artifact.ErrUnavailable)
	}
	return d.Fault(what, err)
}

// makeDirs creates directories durably and in order, unless the last one exists.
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

// names returns the names in a directory, sorted.
func (d *directory) names(dir string) ([]string, error) {
	entries, err := fs.ReadDir(d.root.FS(), dir)
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, err
}

// ReadFile returns the contents of a small file, of at most limit bytes.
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

// ReadJSON decodes a small file of at most limit bytes into v. If the file is missing, the error
// matches [fs.ErrNotExist].
func (d *directory) ReadJSON(name string, limit int64, v any) error {
	b, err := d.ReadFile(name, limit)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// WriteFile replaces a small file, durably.
func (d *directory) WriteFile(name string, data []byte) error {
	return d.change("write "+name, func() error { return disk.ReplaceIn(d.root, name, data) })
}

// RemoveFile removes a small file durably, if there is one.
func (d *directory) RemoveFile(name string) error {
	return d.change("remove "+name, func() error {
		if err := d.root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return disk.SyncDirIn(d.root, ".")
	})
}

// change runs f, which changes a small file, unless the store has stopped writing. A failure stops
// all writes, unless the disk is full or the store is closed.
func (d *directory) change(what string, f func() error) error {
	if err := d.Err(); err != nil {
		return err
	}

	err := d.Watch(what, f)
	switch {
	case err == nil:
		return nil
	case disk.IsFull(err) || errors.Is(err, fs.ErrClosed):
		return fmt.Errorf("%s: %v: %w", what, err, artifact.ErrUnavailable)
	}
	return d.Fault(what, err)
}
