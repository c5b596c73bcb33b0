package disk

import (
	"errors"
	"io/fs"
	"syscall"
	"time"

	"modmirror/mirror/base/disk/fault"
)

// Hung is how long one write, fsync or rename may take before all writes are paused. It is the only
// timeout that detects a hanging disk. A disk that is merely slow responds well within it.
const Hung = 30 * time.Second

// HungLimit returns [Hung], unless a test has overridden it.
func HungLimit() time.Duration {
	return time.Duration(fault.Limit("hung-milliseconds", int64(Hung/time.Millisecond))) * time.Millisecond
}

// IsFull reports whether a disk operation failed because the disk or a quota is full.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// IsTransient reports whether a disk operation failed for lack of file descriptors or memory, and
// can safely be retried. A failed fsync is never transient: the kernel may have dropped the data,
// and a second fsync would then falsely report success.
func IsTransient(err error) bool {
	var path *fs.PathError
	if errors.As(err, &path) && path.Op == "sync" {
		return false
	}
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

// watchedDisk wraps a Disk so that a Latch can detect write operations that hang.
type watchedDisk struct {
	Disk
	latch *Latch
}

// Wrap returns d with every modifying operation run through [Latch.Watch].
func (l *Latch) Wrap(d Disk) Disk { return watchedDisk{Disk: d, latch: l} }

func (d watchedDisk) Create(name string) (f File, err error) {
	err = d.latch.Watch("create a file", func() (err error) {
		f, err = d.Disk.Create(name)
		return err
	})
	if err != nil {
		if f != nil {
			_ = f.Close() // the file is still empty, so a close error loses nothing
		}
		return nil, err
	}

	return watchedFile{File: f, latch: d.latch}, nil
}

func (d watchedDisk) Rename(oldname, newname string) error {
	return d.latch.Watch("rename a file", func() error { return d.Disk.Rename(oldname, newname) })
}

func (d watchedDisk) Remove(name string) error {
	return d.latch.Watch("remove a file", func() error { return d.Disk.Remove(name) })
}

func (d watchedDisk) Mkdir(name string) error {
	return d.latch.Watch("make a directory", func() error { return d.Disk.Mkdir(name) })
}

func (d watchedDisk) SyncDir(name string) error {
	return d.latch.Watch("fsync a directory", func() error { return d.Disk.SyncDir(name) })
}

// watchedFile wraps a File so that a Latch can detect writes and fsyncs that hang. Reads are not
// watched, because a hanging read loses no data.
type watchedFile struct {
	File
	latch *Latch
}

func (f watchedFile) Write(p []byte) (n int, err error) {
	err = f.latch.Watch("write to a file", func() error {
		n, err = f.File.Write(p)
		return err
	})
	return n, err
}

func (f watchedFile) Sync() error { return f.latch.Watch("fsync a file", f.File.Sync) }
