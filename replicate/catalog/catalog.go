package catalog

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
)

var errClosed = fmt.Errorf("catalog is closed: %w", artifact.ErrUnavailable)

// Reader provides read access to a node's catalog, whether or not the node is running. It is safe
// for concurrent use.
type Reader struct {
	path string

	// Read transactions hold a read lock on mu. Write transactions hold only writeMu, so
	// that a stalled write does not block readers. To replace or close db, lock writeMu
	// first and then mu.
	writeMu sync.Mutex
	mu      sync.RWMutex
	db      *bbolt.DB // nil once closed

	streamMu sync.Mutex
	streams  map[*stream]bool // guarded by streamMu; snapshots that are being sent

	accepted       Databases                         // set by Accept before the first read
	generation     atomic.Uint64                     // number of times db was replaced
	writeEpoch     atomic.Uint64                     // see lockForWriting
	tokenEpoch     atomic.Uint64                     // see TokenChanges
	retentionEpoch atomic.Uint64                     // see Retention.Epoch
	namesEpoch     atomic.Uint64                     // see Own.Epoch
	moduleEpochs   moduleEpochs                      // see ModuleEpoch
	factsEpochs    moduleEpochs                      // see FactsEpoch
	publicCache    lru.Cache[string, publicVersions] // results of PublicVersions, by module path
	damage         damageLog
	verifiedHeads  headCache
	latestHead     atomic.Pointer[latestHead]
	divergedErr    atomic.Pointer[error] // see Diverge
}

// DB provides read and write access to the catalog.db file.
type DB struct {
	Reader
	BeforeCommit func() error // set by tests to make the disk fail; may be nil
}

// New returns the catalog at path, not yet opened. It logs damage to log, which may be nil.
func New(path string, log *slog.Logger) *DB {
	const publicCacheBytes = 8 << 20

	return &DB{Reader: Reader{
		path:        path,
		streams:     map[*stream]bool{},
		damage:      damageLog{log: log},
		publicCache: lru.New[string, publicVersions](publicCacheBytes),
	}}
}

// File returns the path of catalog.db.
func (c *DB) File() string { return c.path }

// Open opens the existing file. While one process has the file open for writing, no other process
// can open it.
func (c *DB) Open(readOnly bool) (err error) {
	c.db, err = openDB(c.path, readOnly)
	return err
}

// CheckVersion returns an error matching [ErrNewer] if the catalog was written by a newer release.
// It ignores all other problems, which [DB.Fsck] reports.
func (c *DB) CheckVersion() error {
	err := Safely(recoverAllPanics, func() error {
		return c.db.View(func(tx *bbolt.Tx) error { return newTx(tx).CheckConfig() })
	})
	if errors.Is(err, ErrNewer) {
		return err
	}
	return nil
}

// Diverge makes all further reads return err. A node calls it on finding that its catalog differs
// from the catalogs of most other nodes. The result reports whether this is the first call.
func (c *DB) Diverge(err error) bool { return c.divergedErr.CompareAndSwap(nil, &err) }

// Diverged returns the error that was passed to Diverge, or nil.
func (c *DB) Diverged() error {
	if err := c.divergedErr.Load(); err != nil {
		return *err
	}
	return nil
}

// Damaged returns an error for the first irreparable corruption found in the catalog, or nil.
func (c *DB) Damaged() error { return c.damage.err() }

// View calls f in a read transaction. f must be quick, and must not retain the bytes it reads.
func (c *Reader) View(f func(s Tx) error) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.db == nil {
		return errClosed
	}

	err := Safely(repanicOnBugs, func() error {
		return c.db.View(func(tx *bbolt.Tx) error { return f(newTx(tx)) })
	})
	if errors.Is(err, artifact.ErrDamaged) {
		c.damage.report(err)
	}
	return err
}

// lockForWriting locks writeMu, and makes writeEpoch odd until unlock is called. So the result of a
// read that began at an even epoch is current for as long as the epoch stays the same.
func (c *DB) lockForWriting() (unlock func()) {
	c.writeMu.Lock()
	c.writeEpoch.Add(1)
	return func() {
		c.writeEpoch.Add(1)
		c.writeMu.Unlock()
	}
}

// ErrNoChange can be returned by the callback of [DB.Update] to roll back a transaction that has
// nothing to write.
var ErrNoChange = errors.New("nothing to write")

// Update calls f in a write transaction. If f returns an error, the transaction is rolled back.
// Update returns that error, unless it is [ErrNoChange].
func (c *DB) Update(f func(s Tx) error) error {
	defer c.lockForWriting()()
	// c.db cannot change while c.writeMu is held, so there is no need to lock c.mu.
	db := c.db
	if db == nil {
		return errClosed
	}

	defer c.moduleEpochs.end()
	defer c.factsEpochs.end()
	err := Safely(repanicOnBugs, func() error {
		// After a panic, db.Update would read the list of free pages again. If that is damaged too,
		// it would never release its lock.
		tx, err := db.Begin(true)
		if err != nil {
			return err
		}
		defer tx.Rollback()

		s := newTx(tx)
		s.moduleEpochs, s.factsEpochs = &c.moduleEpochs, &c.factsEpochs
		if err := f(s); err != nil {
			return err
		}

		if c.BeforeCommit != nil {
			if err := c.BeforeCommit(); err != nil {
				return err
			}
		}
		return tx.Commit()
	})
	if errors.Is(err, ErrNoChange) {
		return nil
	}
	return err
}

// Close aborts any snapshots that are being sent, and closes the file.
func (c *DB) Close() error {
	defer c.lockForWriting()()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.db == nil {
		return nil
	}

	c.EndStreams()
	db := c.db
	c.db = nil
	return db.Close()
}
