package relay

import (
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

// Name is a name of the centre's checksum database.
type Name struct {
	Key   string // the verifier key, which is the clients' GOSUMDB
	Ended bool   // the name gets no more heads
}

// Catalog lists the versions that this node stores.
type Catalog interface {
	// Changes yields the manifests that changed at or after the seq from, in order.
	Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error]
	// Wake returns a channel that is closed after the next change.
	Wake() <-chan struct{}
}

// Config configures a DB.
type Config struct {
	Dir    string
	Centre sumdb.Source // answers paths that begin with /sumdb/
	Stored Catalog

	// Names returns the names, the oldest first, or an error if they are not known yet. The caller
	// must have authenticated them. It is called for every request.
	Names func() ([]Name, error)
	// Public has the names of the public checksum databases.
	Public []string

	Health *disk.Health // nil: a disk fault concerns no other store
	Log    *slog.Logger // nil: discard
}

// DB is the centre's checksum database on one node. It checks no reading rights.
type DB struct {
	config   Config
	requests task.Semaphore // has maxRequests slots
	behind   task.Signal    // notified after a client has shown a newer head

	mu     sync.Mutex
	copies map[string]*logCopy // guarded by mu; by key; nil after Close
}

const (
	maxRequests = 64 // limit of concurrent requests to the centre

	// answerTime is the timeout of one answer. The centre waits up to 15s for a new head.
	answerTime = 30 * time.Second
)

// New returns a DB. It answers at once, and completes its copies while Run runs.
func New(c Config) *DB {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return &DB{config: c, requests: make(task.Semaphore, maxRequests), behind: task.NewSignal(),
		copies: map[string]*logCopy{}}
}

// Close closes the copies. Run must have returned.
func (db *DB) Close() (err error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	for _, c := range db.copies {
		err = errors.Join(err, c.tiles.Close())
	}
	db.copies = nil
	return err
}

// copyOf returns the copy for a key, and opens it on first use.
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

func (db *DB) keyOf(name string) (string, error) {
	names, err := db.config.Names()
	if err != nil {
		return "", artifact.NotAbsent(err)
	}

	for _, n := range slices.Backward(names) {
		if nameOf(n.Key) == name {
			return n.Key, nil
		}
	}
	return "", fs.ErrNotExist
}

func (db *DB) copyByName(name string) (*logCopy, error) {
	key, err := db.keyOf(name)
	if err != nil {
		return nil, err
	}
	return db.copyOf(key)
}

// Has reports whether the database has this name. While the names are unknown, it returns true for
// all but the public names, so that clients get an error instead of a 404.
func (db *DB) Has(_ context.Context, name string) bool {
	if slices.Contains(db.config.Public, name) {
		return false
	}
	_, err := db.keyOf(name)
	return !errors.Is(err, fs.ErrNotExist)
}

// GOSUMDB returns the value for new clients, or "" if no name is active.
func (db *DB) GOSUMDB(context.Context) string {
	names, _ := db.config.Names() // the list is empty until the names are known
	for _, n := range slices.Backward(names) {
		if !n.Ended {
			return n.Key
		}
	}
	return ""
}

// Head returns the newest head of a name. Its Checkpoint may be that of an older head, or empty.
func (db *DB) Head(ctx context.Context, name string) (*artifact.OwnName, error) {
	c, err := db.copyByName(name)
	if err != nil {
		return nil, err
	}

	if c.head.Load() == nil {
		ctx, cancel := context.WithTimeout(ctx, answerTime)
		defer cancel()
		if err := c.refresh(ctx); err != nil && c.head.Load() == nil {
			return nil, err
		}
	}

	h := c.head.Load()
	signed := artifact.OwnHead{Key: c.key, Note: h.Note, Checkpoint: h.Checkpoint}
	return &artifact.OwnName{Name: name, OwnHead: signed, Tree: h.tree}, nil
}

// Lookup returns the answer to /lookup for a valid version. If the copy lacks the version, prove
// must return the record that this node has verified. Unless private is set, the answer is as if
// the log had no private versions.
func (db *DB) Lookup(ctx context.Context, name string, m module.Version, private bool,
	prove func(context.Context) (artifact.Record, error),
) ([]byte, error) {
	c, err := db.copyByName(name)
	if err != nil {
		return nil, err
	}
	if a, ok := c.storedAnswer(ctx, m); ok && (private || !a.private) {
		return a.body, nil
	}

	proven, err := prove(ctx)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	a, err := c.fetchAnswer(ctx, m, proven)
	if err != nil {
		return nil, err
	}
	if a.private && !private {
		return nil, fmt.Errorf("%s has no public record of %s: %w", name, m, artifact.ErrUnavailable)
	}

	_ = c.saveAnswer(m, a) // it stays in memory, and Run saves it if the version is stored
	return a.body, nil
}

// Tile returns the hashes or records at a path such as tile/8/0/001.p/7, and whether they are
// authenticated. The caller must not change them.
func (db *DB) Tile(ctx context.Context, name, path string) (data []byte, signed bool, err error) {
	c, err := db.copyByName(name)
	if err != nil {
		return nil, false, err
	}
	t, size, err := parseTile(path)
	if err != nil {
		return nil, false, err
	}

	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()

	h := c.head.Load()
	switch {
	case t.L < 0:
		data, err = c.get(ctx, path, maxDataTile)
	case h != nil && size <= h.tree.N:
		data, err = c.tile(ctx, h.tree, t)
		return data, err == nil, err
	default: // the client has a head from the centre or from another edge
		data, err = c.getTile(ctx, t)
		if err == nil {
			db.behind.Notify()
		}
	}
	return data, false, err
}

// IsSigned reports whether clients of the current name can verify m without the centre.
func (db *DB) IsSigned(ctx context.Context, m module.Version) bool {
	c, err := db.copyOf(db.GOSUMDB(ctx))
	if err != nil {
		return false
	}
	_, ok := c.storedAnswer(ctx, m)
	return ok
}

// Signs reports whether the copy of the current name gets new records. It does not look the version
// up, because the centre lists only versions that it can sign.
func (db *DB) Signs(ctx context.Context, _ module.Version, _ time.Duration,
	_ func(context.Context) (artifact.Record, error),
) bool {
	c, err := db.copyOf(db.GOSUMDB(ctx))
	return err == nil && !c.stalled.Load()
}
