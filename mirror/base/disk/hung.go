package disk

import (
	"errors"
	"io/fs"
	"syscall"
	"time"

	"modmirror/mirror/base/disk/fault"
)

// Hung is how long one write, fsync or rename may take before all writes are paused. No other
// timeout would notice a hanging disk, and a disk that is only slow answers much sooner.
const Hung = 30 * time.Second

// HungLimit returns [Hung], unless a test has overridden it.
func HungLimit() time.Duration {
	return time.Duration(fault.Limit("hung-milliseconds", int64(Hung/time.Millisecond))) * time.Millisecond
}

// IsFull reports whether a disk operation failed because the disk or a quota is full.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// IsTransient reports whether a disk operation failed for lack of file descriptors or memory, and
// lost no data. A failed fsync never counts, because the kernel reports lost data only once.
func IsTransient(err error) bool {
	var path *fs.PathError
	if errors.As(err, &path) && path.Op == "sync" {
		return false
	}
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

// watched wraps a Disk so that a Latch can detect write operations that hang.
type watched struct {
	Disk
	latch *Latch
}

// On returns d with every modifying operation run through [Latch.Watch].
func (l *Latch) On(d Disk) Disk { return watched{d, l} }

func (d watched) Create(name string) (f File, err error) {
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

	return watchedFile{f, d.latch}, nil
}

func (d watched) Rename(oldname, newname string) error {
	return d.latch.Watch("rename a file", func() error { return d.Disk.Rename(oldname, newname) })
}

func (d watched) Remove(name string) error {
	return d.latch.Watch("remove a file", func() error { return d.Disk.Remove(name) })
}

func (d watched) Mkdir(name string) error {
	return d.latch.Watch("make a directory", func() error { return d.Disk.Mkdir(name) })
}

func (d watched) SyncDir(name string) error {
	return d.latch.Watch("fsync a directory", func() error { return d.Disk.SyncDir(name) })
}

// watchedFile does not watch reads, because a hanging read loses no data.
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
