package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/lru"
)

// ErrLocked means that another process has the data directory open.
var ErrLocked = errors.New("data directory is in use by another process")

var errClosed = fmt.Errorf("catalog is closed: %w", artifact.ErrUnavailable)

// LockWait is how long Open waits for the file lock, enough for a process that is just closing.
const LockWait = 200 * time.Millisecond

// Buckets of catalog.db, each with its key → value. Numbers in keys are big endian, so that keys
// sort numerically. A stamp is the byte 0 and eight bytes of microseconds since 1970.
var (
	bucketManifests = []byte("m") // path@version → uvarint seq of its newest leaf, manifest
	// bucketInline stores small .info and go.mod files by digest. A value consists of an encoding
	// byte (0 for raw), the uvarint seq of the change that added the file, and the file's content.
	bucketInline = []byte("b")
	// bucketLeaves stores the leaves of the catalog's Merkle tree by seq. A value consists of the
	// 32-byte leaf hash, path@version and, from feature level 4 on, a timestamp.
	bucketLeaves    = []byte("s")
	bucketConflicts = []byte("c") // path@version \0 hash → committed manifest, refused manifest
	bucketHeads     = []byte("t") // database \0 size → 32 bytes root hash, stamp (from level 5 on), signed note
	bucketKeys      = []byte("k") // database → verifier key
	// bucketForks stores evidence of forks under the key "database \0 hash". The first byte of a
	// value records whether an operator has acknowledged the fork.
	bucketForks    = []byte("f")
	bucketListings = []byte("l") // path → listing
	bucketConfig   = []byte("cfg")

	buckets = [][]byte{
		bucketManifests, bucketInline, bucketLeaves, bucketConflicts, bucketHeads,
		bucketKeys, bucketForks, bucketListings, bucketConfig,
	}

	// These buckets are created when the cluster reaches privateLevel.
	bucketLog    = []byte("o") // id → logRow; keyLogEnd → logEnd
	bucketTokens = []byte("a") // id → token

	// These buckets are created when the cluster reaches retentionLevel.
	bucketRemovals = []byte("r") // path@version → removal
	bucketDrops    = []byte("d") // path@version → dropRow
	// bucketRequests maps path@version to the time its zip was last requested, as 8 bytes of
	// microseconds since 1970.
	bucketRequests = []byte("u")
	bucketPolicies = []byte("p") // version → policy

	// These buckets are created when the cluster reaches signedLevel. The first is an index for
	// looking up versions in the cluster's own log. The second lists the checksum database names
	// under which that log is signed.
	bucketIndex = []byte("i") // hash of path@version, record ID → checksum
	bucketNames = []byte("n") // sequence number → "retired" flag byte, signed tree head, checksum

	// These buckets are created when the cluster reaches blockLevel.
	bucketBlocks    = []byte("x") // path@version → block
	bucketOwnership = []byte("w") // path@version → byte ownership, path@version

	// These buckets are created when the cluster reaches peopleLevel.
	bucketOwned = []byte("e") // id → personal token, session or rotated token
	// bucketOwners indexes tokens by owner. The key "owner \0 id" holds the token's kind as one
	// byte, and "owner \0" holds the time at which all of the owner's tokens were revoked.
	bucketOwners  = []byte("g")
	bucketWaivers = []byte("q") // id → request for a waiver

	// This bucket is created when the cluster reaches siteLevel.
	bucketSites = []byte("v") // keySigning → signing key; keyAdopted → adopted rules
)

// Keys in bucketConfig. The comments describe the stored values.
var (
	keyFormat    = []byte("format")    // byte 1
	keyApplied   = []byte("applied")   // index and term of the last applied Raft entry
	keyMembers   = []byte("members")   // log index and content of the latest Raft configuration
	keyMerkle    = []byte("merkle")    // the right edge of the Merkle tree; see compactTree.encode
	keyManifests = []byte("manifests") // uvarint count
	keyConflicts = []byte("conflicts") // uvarint count
	keyCluster   = []byte("cluster")   // the cluster's id
	keyLevel     = []byte("level")     // feature level as a uvarint; defaults to 1
	// keyClock holds the catalog's clock as a uvarint, in microseconds since 1970. If it is absent,
	// no change has a timestamp yet.
	keyClock = []byte("time")
	// More keys: see nodePrefix, auditPrefix, wasPrefix and keyRebalance.
)

const catalogFormat = 1

// mapSize is the size of the memory map; see catalogOptions. It is a variable, because a constant
// of this size would not compile where an int has 32 bits.
var mapSize int64 = 64 << 30

// Reader provides the reads that work on both a running and a stopped node. It is safe for
// concurrent use.
type Reader struct {
	path string

	// Read transactions hold a read lock on mu. Write transactions hold only the writing mutex, so
	// that a stalled write does not block readers. To replace or close db, lock the writing mutex
	// first and then mu.
	writing sync.Mutex
	mu      sync.RWMutex
	db      *bbolt.DB // nil once closed

	streamMu sync.Mutex
	streams  map[*stream]bool // guarded by streamMu; snapshots that are being sent

	accepted   Databases                          // set by Accept before the first read
	generation atomic.Uint64                      // number of times db was replaced
	tokens     atomic.Uint64                      // see TokenChanges
	retention  atomic.Uint64                      // see Retention.Epoch
	names      atomic.Uint64                      // see Own.Epoch
	modules    moduleEpochs                       // see ModuleEpoch
	public     *lru.Cache[string, publicVersions] // results of PublicVersions, by module path
	damage     damageLog
	signed     signedHeads
	diverged   atomic.Pointer[error] // see Diverge
}

// DB is the file catalog.db, with reads and write transactions.
type DB struct {
	Reader
	BeforeCommit func() error // set by tests to make the disk fail; may be nil
}

// New returns the catalog at path, not yet opened. It logs damage to log, which may be nil.
func New(path string, log *slog.Logger) *DB {
	return &DB{Reader: Reader{
		path:    path,
		streams: map[*stream]bool{},
		damage:  damageLog{log: log},
		public:  lru.New[string, publicVersions](8 << 20),
	}}
}

// File returns the path of catalog.db.
func (c *DB) File() string { return c.path }

// Open opens the existing file. A process that has it open for writing excludes all others.
func (c *DB) Open(readOnly bool) (err error) {
	c.db, err = openDB(c.path, readOnly)
	return err
}

// CheckVersion returns an error matching [ErrNewer] if the catalog was written by a newer release.
// It ignores all other problems, which [DB.Fsck] reports.
func (c *DB) CheckVersion() error {
	err := Safely(true, func() error {
		return c.db.View(func(tx *bbolt.Tx) error { return newTx(tx).CheckConfig() })
	})
	if errors.Is(err, ErrNewer) {
		return err
	}
	return nil
}

// Diverge makes all further reads return err, because this catalog differs from the majority's. It
// reports whether this is the first call.
func (c *DB) Diverge(err error) bool { return c.diverged.CompareAndSwap(nil, &err) }

// Diverged returns the error that was passed to Diverge, or nil.
func (c *DB) Diverged() error {
	if err := c.diverged.Load(); err != nil {
		return *err
	}
	return nil
}

// Damaged returns the first damage found that cannot be repaired, or nil.
func (c *DB) Damaged() error { return c.damage.err() }

// View calls f in a read transaction. f must be quick, and must not retain the bytes it reads.
func (c *Reader) View(f func(s Tx) error) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.db == nil {
		return errClosed
	}

	err := Safely(false, func() error {
		return c.db.View(func(tx *bbolt.Tx) error { return f(newTx(tx)) })
	})
	if errors.Is(err, artifact.ErrDamaged) {
		c.damage.found(err)
	}
	return err
}

// Safely runs f, and turns the panics and memory faults that damaged pages cause in bbolt into an
// error. A disk fault must not stop the parts of the node that do not need the page. Runtime errors
// in our own code still panic, unless the first argument is true.
func Safely(all bool, f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // affects only this goroutine
	defer func() {
		r := recover()
		if bug, ok := r.(runtime.Error); ok && !all {
			if !isFault(bug) && !panickedInBolt() {
				panic(bug)
			}
		}
		if r != nil {
			err = fmt.Errorf("damaged pages: %v: %w", r, artifact.ErrDamaged)
		}
	}()

	return f()
}

// isFault reports whether err is a memory fault. See [debug.SetPanicOnFault].
func isFault(err runtime.Error) bool {
	_, ok := err.(interface{ Addr() uintptr })
	return ok
}

// panickedInBolt reports whether the recovered panic arose in bbolt, such as a bad index from a
// page.
func panickedInBolt() bool {
	var pcs [32]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(0, pcs[:])])

	panicked := false
	for {
		f, more := frames.Next()
		inside := strings.HasPrefix(f.Function, "runtime.") || strings.HasPrefix(f.Function, "internal/")
		if panicked && !inside {
			return strings.HasPrefix(f.Function, "go.etcd.io/bbolt")
		}
		panicked = panicked || f.Function == "runtime.gopanic"
		if !more {
			return false
		}
	}
}

// ErrNoChange rolls back a transaction that has nothing to write.
var ErrNoChange = errors.New("nothing to write")

// Update calls f in a write transaction. An error rolls it back. For ErrNoChange, Update returns
// nil.
func (c *DB) Update(f func(s Tx) error) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	// c.db cannot change while the c.writing mutex is held, so there is no need to lock c.mu.
	db := c.db
	if db == nil {
		return errClosed
	}

	defer c.modules.end()
	err := Safely(false, func() error {
		return db.Update(func(tx *bbolt.Tx) error {
			s := newTx(tx)
			s.modules = &c.modules
			if err := f(s); err != nil || c.BeforeCommit == nil {
				return err
			}
			return c.BeforeCommit()
		})
	})
	if errors.Is(err, ErrNoChange) {
		return nil
	}
	return err
}

// Close ends all streams and closes the file.
func (c *DB) Close() error {
	c.writing.Lock()
	defer c.writing.Unlock()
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

// Create makes an empty catalog at path, unless there is one.
func Create(path string) error {
	return disk.Create(path, func(tmp string) error {
		db, err := bbolt.Open(tmp, 0o600, catalogOptions(false))
		if err != nil {
			return err
		}
		// bbolt does not need to fsync, because disk.Create does so before moving the file into
		// place.
		db.NoSync = true

		err = db.Update(func(tx *bbolt.Tx) error {
			for _, name := range buckets {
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
	look := func(tx *bbolt.Tx) error { return checkShape(tx, path) }
	if err := LookInto(path, *catalogOptions(true), look); err != nil {
		return nil, err
	}
	return OpenBolt(path, *catalogOptions(readOnly))
}

// checkShape returns an error unless tx is safe to read and is a catalog of a known format.
func checkShape(tx *bbolt.Tx, path string) error {
	if err := checkBranches(path); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}

	for _, name := range buckets {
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

	if b := tx.Bucket(bucketLog); b != nil {
		if k, _ := b.Cursor().First(); bytes.HasPrefix(k, []byte(artifact.OwnLog)) {
			return fmt.Errorf("%s has private versions in the format of an unreleased build: serve it with that build, and move to a new data directory with modmirror import URL",
				path)
		}
	}
	return nil
}

// catalogOptions keeps bbolt's free list in the file, because rebuilding it reads the whole file
// (108 s for 1.7 GB on a busy disk). The list stays small, as almost nothing is deleted. The
// memory map is larger than any expected file, so that growth never waits for readers.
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
