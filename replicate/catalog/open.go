package catalog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"modmirror/mirror/base/disk"
)

// ErrLocked means that another process has the data directory open.
var ErrLocked = errors.New("data directory is in use by another process")

// LockWait is how long Open waits for the file lock. It gives a process that is shutting down time
// to release the lock.
const LockWait = 200 * time.Millisecond

// mapSize is the size of the memory map; see catalogOptions. It is a variable, because a constant
// of this size would not compile where an int has 32 bits.
var mapSize int64 = 64 << 30

// Name is the name of the catalog in a data directory.
const Name = "catalog.db"

// Path returns the path of the catalog in the data directory dir.
func Path(dir string) string { return filepath.Join(dir, Name) }

// Create creates an empty catalog at path, unless the file already exists.
func Create(path string) error {
	return disk.Create(path, func(tmp string) error {
		// An empty catalog needs no large memory map, which a limited address space would refuse.
		opt := catalogOptions(openReadWrite)
		opt.InitialMmapSize = 0
		db, err := bbolt.Open(tmp, 0o600, opt)
		if err != nil {
			return err
		}
		// bbolt does not need to fsync, because disk.Create does so before moving the file into
		// place.
		db.NoSync = true

		err = db.Update(func(tx *bbolt.Tx) error {
			for _, name := range baseBuckets {
				if _, err := tx.CreateBucket(name); err != nil {
					return err
				}
			}
			return errors.Join(tx.Bucket(bucketConfig).Put(keyFormat, []byte{catalogFormat}),
				newTx(tx).setMerkle(compactTree{}))
		})
		return errors.Join(err, db.Close())
	})
}

// openDB opens the catalog after checking the structures that bbolt trusts blindly: the header,
// branch pages and free list. There are too many leaf pages to check at every start, so damage to
// them is left for reads and the scrub to find.
func openDB(path string, readOnly bool) (*bbolt.DB, error) {
	check := func(tx *bbolt.Tx) error { return checkStructure(tx, path) }
	if err := InspectBolt(path, *catalogOptions(openReadOnly), check); err != nil {
		return nil, err
	}
	return OpenBolt(path, *catalogOptions(readOnly))
}

// checkStructure returns an error unless tx is safe to read and is a catalog of a known format.
func checkStructure(tx *bbolt.Tx, path string) error {
	if err := checkBranches(path); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}

	for _, name := range baseBuckets {
		if tx.Bucket(name) == nil {
			return fmt.Errorf("%s is not a catalog: it lacks the bucket %q", path, name)
		}
	}

	f := tx.Bucket(bucketConfig).Get(keyFormat)
	if len(f) != 1 {
		return fmt.Errorf("%s does not say its format", path)
	}
	if f[0] != catalogFormat {
		return UnknownFormat(path, f[0], catalogFormat)
	}
	return nil
}

// Values for the readOnly argument of the functions that open a catalog.
const (
	openReadOnly  = true
	openReadWrite = false
)

// catalogOptions returns the bbolt options for a catalog.
//
// The list of free pages is stored in the file. Otherwise bbolt would rebuild it at every start by
// reading the whole file (108 s for 1.7 GB on a busy disk). The list stays small, as almost nothing
// is deleted. The memory map is larger than any expected file, because bbolt must wait for all
// readers to finish before it can enlarge the map.
func catalogOptions(readOnly bool) *bbolt.Options {
	opt := *bbolt.DefaultOptions
	opt.Timeout = LockWait
	opt.FreelistType = bbolt.FreelistMapType
	opt.ReadOnly = readOnly
	opt.NoStatistics = true
	if runtime.GOOS == "linux" && strconv.IntSize == 64 && !readOnly {
		opt.InitialMmapSize = int(mapSize)
	}
	return &opt
}

// InspectBolt opens a bbolt file read-only, and passes a transaction to the check function. This is
// safe even if the file is damaged, because a read-only open relies on the meta pages alone.
//
// Call InspectBolt before every open for writing. In that mode, bbolt turns an empty file into a
// new database, and crashes on a truncated file.
func InspectBolt(path string, opt bbolt.Options, check func(tx *bbolt.Tx) error) error {
	opt.ReadOnly = true
	opt.InitialMmapSize = 0
	db, err := OpenBolt(path, opt)
	if err != nil {
		return err
	}

	err = Safely(recoverAllPanics, func() error { return db.View(check) })
	return errors.Join(err, db.Close())
}

// OpenBolt opens the bbolt file at path, which must exist and not be empty.
func OpenBolt(path string, opt bbolt.Options) (db *bbolt.DB, err error) {
	info, err := os.Stat(path)
	if err != nil {
		// Fail here, because bbolt.Open would create a missing file.
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, &fs.PathError{Op: "open", Path: path, Err: syscall.EISDIR}
	}
	if info.Size() == 0 {
		return nil, fmt.Errorf("open %s: %w: it is empty", path, errTruncated)
	}

	open := func() error {
		return Safely(recoverAllPanics, func() (err error) {
			db, err = bbolt.Open(path, 0o600, &opt)
			return err
		})
	}
	err = open()
	// The process may have a limited address space, so retry with a smaller memory map.
	if errors.Is(err, syscall.ENOMEM) && opt.InitialMmapSize > 0 {
		opt.InitialMmapSize = 0
		err = open()
	}
	return db, BoltError(path, err)
}

// BoltError adds path to an error returned by bbolt.Open, and maps a lock timeout to [ErrLocked].
func BoltError(path string, err error) error {
	if errors.Is(err, berrors.ErrTimeout) {
		return fmt.Errorf("%s: %w", path, ErrLocked)
	}
	if err != nil {
		return fmt.Errorf("open %s: %w", path, err)
	}
	return nil
}
