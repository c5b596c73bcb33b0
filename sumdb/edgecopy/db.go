package edgecopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/sumdb"
)

// Name identifies one of the keys with which the centre signs its checksum database.
type Name struct {
	Key      string // the verifier key, which is the clients' GOSUMDB
	Ended    bool   // whether the centre has stopped signing with this key
	Migrates bool   // whether the centre replaces legacy records
}

// Catalog lists the versions that this node stores.
type Catalog interface {
	// Changes yields the manifests that changed at or after the given sequence number, in order.
	Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error]
	// Wake returns a channel that is closed after the next change.
	Wake() <-chan struct{}
}

// Config configures a DB.
type Config struct {
	Dir    string
	Centre sumdb.Source // fetches /sumdb/... paths from the centre
	Stored Catalog

	// Names returns the centre's database keys, oldest first, or an error if they are not known
	// yet. The keys must come from an authenticated source. Names is called for every request.
	Names func() ([]Name, error)
	// Public lists the names of the public checksum databases.
	Public []string

	Health *disk.Health // shares disk faults with the node's other stores; may be nil
	Log    *slog.Logger // if nil, nothing is logged
}

// DB serves the centre's checksum database on one node. It performs no access control.
type DB struct {
	config        Config
	requests      task.Semaphore // limits concurrent requests to the centre
	newerHeadSeen task.Signal    // wakes Run when a client turns out to have a newer head

	mu     sync.Mutex
	copies map[string]*logCopy // keyed by verifier key; nil after Close; guarded by mu
}

const (
	maxRequests = 64 // maximum concurrent requests to the centre

	// requestTimeout is the timeout for serving one request. It allows for the centre waiting up to
	// 15s for a new head.
	requestTimeout = 30 * time.Second
)

// New returns a DB. It can serve requests immediately; [DB.Run] fills the local copy of the
// centre's database in the background.
func New(c Config) *DB {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return &DB{
		config:        c,
		requests:      make(task.Semaphore, maxRequests),
		newerHeadSeen: task.NewSignal(),
		copies:        map[string]*logCopy{},
	}
}

// Close closes the local copies of the databases. Call it only after Run has returned.
func (db *DB) Close() (err error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	for _, c := range db.copies {
		err = errors.Join(err, c.tiles.Close())
	}
	db.copies = nil
	return err
}

// copyOf returns the local copy of the database with the given verifier key, opening it on first
// use.
func (db *DB) copyOf(key string) (*logCopy, error) {
	db.mu.Lock()
	defer db.mu.Unlock()

	if db.copies == nil {
		return nil, fmt.Errorf("shutting down: %w", artifact.ErrUnavailable)
	}
	if c := db.copies[key]; c != nil {
		return c, nil
	}

	c, err := openCopy(&db.config, db.requests, key)
	if err != nil {
		return nil, fmt.Errorf("open the copy of checksum database %s: %v: %w",
			nameOf(key), err, artifact.ErrUnavailable)
	}
	db.copies[key] = c
	return c, nil
}

func nameOf(key string) string {
	name, _, _ := strings.Cut(key, "+")
	return name
}

func (db *DB) findName(name string) (Name, error) {
	names, err := db.config.Names()
	if err != nil {
		return Name{}, artifact.NotAbsent(err)
	}

	for _, n := range slices.Backward(names) {
		if nameOf(n.Key) == name {
			return n, nil
		}
	}
	return Name{}, fs.ErrNotExist
}

func (db *DB) copyByName(name string) (*logCopy, error) {
	n, err := db.findName(name)
	if err != nil {
		return nil, err
	}
	return db.copyOf(n.Key)
}

// Has reports whether the centre has its own checksum database with this name. Until this node has
// learned which databases the centre has, Has returns true for any name that is not in
// [Config.Public], so that clients get an error instead of a 404.
func (db *DB) Has(_ context.Context, name string) bool {
	if slices.Contains(db.config.Public, name) {
		return false
	}
	_, err := db.findName(name)
	return !errors.Is(err, fs.ErrNotExist)
}

// GOSUMDB returns the GOSUMDB setting that new clients should use, or "" if no database is active.
func (db *DB) GOSUMDB(context.Context) string {
	names, _ := db.config.Names() // on error, treat the list as empty
	for _, n := range slices.Backward(names) {
		if !n.Ended {
			return n.Key
		}
	}
	return ""
}

// Head returns the newest tree head of the named database. Its Checkpoint, the form that witnesses
// cosign, may be empty, or belong to an older head.
func (db *DB) Head(ctx context.Context, name string) (*artifact.OwnName, error) {
	c, err := db.copyByName(name)
	if err != nil {
		return nil, err
	}

	if c.head.Load() == nil {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		if err := c.refresh(ctx); err != nil && c.head.Load() == nil {
			return nil, err
		}
	}

	h := c.head.Load()
	signed := artifact.OwnHead{Key: c.key, Note: h.Note, Checkpoint: h.Checkpoint}
	return &artifact.OwnName{Name: name, OwnHead: signed, Tree: h.tree}, nil
}

// Lookup returns the /lookup response for a valid version. If this node's copy of the named
// database lacks the version, Lookup calls prove, which must return the record that this node has
// verified. If private is false, private versions are treated as absent from the log.
func (db *DB) Lookup(ctx context.Context, name string, m module.Version, private bool,
	prove func(context.Context) (artifact.Record, error),
) ([]byte, error) {
	n, err := db.findName(name)
	if err != nil {
		return nil, err
	}
	c, err := db.copyOf(n.Key)
	if err != nil {
		return nil, err
	}

	if a, ok := c.storedAnswer(ctx, m); ok && (private || !a.private) {
		if n.replaces(a) {
			a = c.refetchAnswer(ctx, m, a)
		}
		return a.body, nil
	}

	record, err := prove(ctx)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	a, err := c.fetchAnswer(ctx, m, record)
	if err != nil {
		return nil, err
	}
	if a.private && !private {
		return nil, fmt.Errorf("%s has no public record of %s: %w", name, m, artifact.ErrUnavailable)
	}

	// Ignore a failed write. The response stays cached in memory, and Run saves it later if this
	// node stores the version.
	_ = c.saveAnswer(m, a)
	return a.body, nil
}

// Tile returns the hashes or records at a path such as tile/8/0/001.p/7, and sets signed if it has
// verified them against a signed tree head. The caller must not modify data.
func (db *DB) Tile(ctx context.Context, name, path string) (data []byte, signed bool, err error) {
	c, err := db.copyByName(name)
	if err != nil {
		return nil, false, err
	}
	t, size, err := sumdb.ParseOwnTile(path)
	if err != nil {
		return nil, false, err
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	h := c.head.Load()
	switch {
	case t.L < 0:
		data, err = c.get(ctx, path, maxDataTile)
	case h != nil && size <= h.tree.N:
		data, err = c.tile(ctx, h.tree, t)
		signed = err == nil
	default:
		// The tile lies beyond our tree, so the client must have a newer head from the centre or
		// another edge. Pass the tile through, and have Run catch up.
		data, err = c.getTile(ctx, t)
		if err == nil {
			db.newerHeadSeen.Notify()
		}
	}

	if t.L >= 0 && artifact.IsOutage(err) {
		err = sumdb.ExplainMissingTile(err)
	}
	return data, signed, err
}

// IsSigned reports whether the signed record for m is stored locally, so that clients of the
// current database can verify m even while the centre is unreachable.
func (db *DB) IsSigned(ctx context.Context, m module.Version) bool {
	c, err := db.copyOf(db.GOSUMDB(ctx))
	if err != nil {
		return false
	}
	_, ok := c.storedAnswer(ctx, m)
	return ok
}

// CheckSigning returns nil if clients can expect signed records for new versions. That is so if the
// centre has an active database, unless the last two attempts to fetch its tree head failed. It
// need not look up the version, because the centre lists only versions that it can sign.
func (db *DB) CheckSigning(ctx context.Context, _ module.Version, _ time.Duration,
	_ func(context.Context) (artifact.Record, error),
) error {
	c, err := db.copyOf(db.GOSUMDB(ctx))
	if err == nil && c.isCentreDown() {
		return fmt.Errorf("the primary mirror sends no tree head: %w", artifact.ErrUnavailable)
	}
	return err
}
