package disk

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Disk is every way in which a store of blobs changes its directory, so that tests can put one in its place that loses power,
// runs full or lies. Names are relative to the data directory and slash-separated. Contents of a file are
// durable once its Sync has returned, and its name once SyncDir of the directory has. Of reading, only that of whole blobs goes
// through a Disk.
type Disk interface {
	Create(name string) (File, error) // a new file, never an existing one
	Rename(oldname, newname string) error
	Remove(name string) error
	Mkdir(name string) error
	SyncDir(name string) error // returns once the names in the directory are durable

	Blob(f *os.File) io.ReaderAt // how the bytes of an open blob are read to compare them with their digest
}

// File is an open file of a Disk.
type File interface {
	io.Writer
	io.ReaderAt
	Sync() error
	Close() error
}

// What a data directory has is for the user that the mirror runs as: zips of private modules are somebody's source code, and the
// default group of an account is shared with other people on some systems. A backup runs as that user, or as root.
const (
	filePerm = 0o600
	DirPerm  = 0o700
)

// NoPoll is a flag for opening a regular file or a directory. Their reads and writes ignore it. Without it, package os sets and clears it
// with four system calls, to find out that the file cannot be polled.
const NoPoll = syscall.O_NONBLOCK

// rootDisk is the real disk. Nothing that it is asked can leave the directory, not even through a symbolic link.
type rootDisk struct{ root *os.Root }

// New returns the real disk below root, for one that stands in front of it.
func New(root *os.Root) Disk { return rootDisk{root} }

func (d rootDisk) Create(name string) (File, error) {
	f, err := d.root.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL|NoPoll, filePerm)
	if err != nil {
		return nil, err // not a file that holds a nil *os.File
	}
	return f, nil
}

func (d rootDisk) Rename(oldname, newname string) error { return d.root.Rename(oldname, newname) }
func (d rootDisk) Remove(name string) error             { return d.root.Remove(name) }
func (d rootDisk) Mkdir(name string) error              { return d.root.Mkdir(name, DirPerm) }
func (d rootDisk) Blob(f *os.File) io.ReaderAt          { return f }
func (d rootDisk) SyncDir(name string) error            { return SyncDirIn(d.root, name) }

// MakeDir makes a data directory and what is missing above it, and makes their names durable with sync: a store whose whole
// directory is gone after a power cut has kept no promise. Also that of one which is there, since the process that made it
// may have died before; but what somebody else made, in a directory that we may not read, is their business.
func MakeDir(dir string, sync func(string) error) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(parent); errors.Is(err, fs.ErrNotExist) {
		if err := MakeDir(parent, sync); err != nil {
			return err
		}
	}
	made := os.Mkdir(dir, DirPerm)
	if made != nil && !errors.Is(made, fs.ErrExist) {
		return made
	}
	if err := sync(parent); err != nil && made == nil {
		return err
	}
	return nil
}
