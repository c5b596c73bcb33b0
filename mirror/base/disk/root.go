package disk

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Disk is the set of file operations that the blob store uses to modify its directory. Tests
// substitute disks that lose power, fill up or return wrong bytes. Names are slash-separated and
// relative to the data directory. A file's contents are durable after Sync, and its directory entry
// after SyncDir.
type Disk interface {
	Create(name string) (File, error) // fails if the file exists
	Rename(oldname, newname string) error
	Remove(name string) error
	Mkdir(name string) error
	SyncDir(name string) error // fsyncs a directory

	Blob(f *os.File) io.ReaderAt // returns the reader used to verify a blob's digest
}

// File is an open file of a Disk.
type File interface {
	io.Writer
	io.ReaderAt
	Sync() error
	Close() error
}

// Only the mirror's user may read a data directory: it holds private source code, and on some
// systems other people share the user's default group. A backup runs as that user, or as root.
const (
	filePerm = 0o600
	DirPerm  = 0o700
)

// NoPoll is an OpenFile flag that has no effect on I/O to regular files and directories. Passing it
// saves the four system calls that package os makes to find out that the file cannot be polled.
const NoPoll = syscall.O_NONBLOCK

// rootDisk implements Disk on the real file system. No operation can escape root, not even through
// a symbolic link.
type rootDisk struct{ root *os.Root }

// New returns a Disk that operates on the files under root.
func New(root *os.Root) Disk { return rootDisk{root} }

func (d rootDisk) Create(name string) (File, error) {
	f, err := d.root.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL|NoPoll, filePerm)
	if err != nil {
		return nil, err // avoids a non-nil File with a nil *os.File
	}
	return f, nil
}

func (d rootDisk) Rename(oldname, newname string) error { return d.root.Rename(oldname, newname) }
func (d rootDisk) Remove(name string) error             { return d.root.Remove(name) }
func (d rootDisk) Mkdir(name string) error              { return d.root.Mkdir(name, DirPerm) }
func (d rootDisk) Blob(f *os.File) io.ReaderAt          { return f }
func (d rootDisk) SyncDir(name string) error            { return SyncDirIn(d.root, name) }

// MakeDir creates dir and any missing parents. It makes each new directory durable by calling sync
// on its parent.
//
// If dir already exists, MakeDir still syncs the parent, in case the process that created dir
// crashed before doing so. An error from that sync is ignored, because another user may have
// created dir in a parent that this process cannot read.
func MakeDir(dir string, sync func(string) error) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(parent); errors.Is(err, fs.ErrNotExist) {
		if err := MakeDir(parent, sync); err != nil {
			return err
		}
	}

	err := os.Mkdir(dir, DirPerm)
	existed := errors.Is(err, fs.ErrExist)
	if err != nil && !existed {
		return err
	}

	if err := sync(parent); err != nil && !existed {
		return err
	}
	return nil
}
