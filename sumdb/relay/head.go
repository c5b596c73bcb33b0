package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/task"
	"modmirror/sumdb"
)

// logCopy is the copy of the log under one name.
type logCopy struct {
	key, name string
	verifier  note.Verifier
	dir       string
	centre    sumdb.Source
	requests  task.Semaphore // see [DB]
	log       *slog.Logger

	tiles   *sumdb.TileStore
	answers *lru.Cache[module.Version, answer] // answers that have passed their check

	lock    task.Semaphore       // held while the head is changed or saved
	head    atomic.Pointer[head] // the newest proven head; nil if there is none yet
	saved   *head                // guarded by lock; the head on disk
	offered atomic.Pointer[head] // the newest head of the callers that wait for lock

	fork    atomic.Pointer[artifact.Fork] // evidence of the first fork, until it is on disk
	stalled atomic.Bool                   // the last request for the newest head has failed

	progress
}

// head is a signed tree. It is never changed. The exported fields are the file "head".
type head struct {
	Note       []byte `json:"note"`
	Checkpoint []byte `json:"checkpoint,omitempty"`

	tree tlog.Tree
}

// answerBytes limits the answers in memory, for each name.
const answerBytes = 8 << 20

func openCopy(config *Config, requests task.Semaphore, key string) (*logCopy, error) {
	v, err := note.NewVerifier(key)
	if err != nil {
		return nil, err
	}

	c := &logCopy{
		key:      key,
		name:     v.Name(),
		verifier: v,
		dir:      filepath.Join(config.Dir, fmt.Sprintf("%08x", v.KeyHash())),
		centre:   config.Centre,
		requests: requests,
		log:      config.Log.With("database", v.Name()),
		answers:  lru.New[module.Version, answer](answerBytes),
		lock:     make(task.Semaphore, 1),
	}
	if c.tiles, err = sumdb.OpenTiles(c.dir); err != nil {
		return nil, err
	}
	if config.Health != nil {
		c.tiles.Share(config.Health)
	}

	if c.saved, err = c.readHead(); err != nil {
		c.log.Warn("the stored head is not readable, and is fetched again", "err", err)
	}
	c.head.Store(c.saved)
	return c, nil
}

// readHead returns the stored head, or nil if there is none.
func (c *logCopy) readHead() (*head, error) {
	h := new(head)
	found, err := disk.ReadJSON(filepath.Join(c.dir, "head"), h)
	if !found || err != nil {
		return nil, err
	}

	if h.tree, err = artifact.OpenTreeHead(c.verifier, h.Note); err != nil {
		return nil, err
	}
	return h, nil
}

func (c *logCopy) openHead(msg []byte) (*head, error) {
	tree, err := artifact.OpenTreeHead(c.verifier, msg)
	return &head{Note: msg, tree: tree}, err
}

// get asks the centre for a path below the name.
func (c *logCopy) get(ctx context.Context, path string, limit int64) ([]byte, error) {
	if !c.requests.Acquire(ctx) {
		return nil, fmt.Errorf("too many requests wait for the centre: %w", ctx.Err())
	}
	defer c.requests.Release()

	return c.centre.Get(ctx, "/sumdb/"+c.name+"/"+path, limit)
}

// locked calls f with the lock.
func (c *logCopy) locked(ctx context.Context, f func() error) error {
	if !c.lock.Acquire(ctx) {
		return fmt.Errorf("wait for a newer head of %s: %w", c.name, ctx.Err())
	}
	defer c.lock.Release()
	return f()
}

// refresh fetches the centre's newest head.
func (c *logCopy) refresh(ctx context.Context) (err error) {
	defer func() {
		if !errors.Is(err, context.Canceled) {
			c.stalled.Store(err != nil)
		}
	}()

	msg, err := c.get(ctx, "latest", artifact.MaxTreeHead)
	if err != nil {
		return artifact.NotAbsent(err)
	}
	h, err := c.openHead(msg)
	if err != nil {
		return err
	}

	if err := c.accept(ctx, h, fromCentre); err != nil {
		return err
	}
	if now := c.head.Load(); !c.isCheckpoint(now.Checkpoint, now.tree) {
		c.refreshCheckpoint(ctx)
	}
	return nil
}

// refreshCheckpoint fetches the checkpoint of the head. If the centre does not send that one, the
// old one stays until the next attempt.
func (c *logCopy) refreshCheckpoint(ctx context.Context) {
	msg, err := c.get(ctx, "checkpoint", artifact.MaxTreeHead)
	if err != nil {
		return
	}

	_ = c.locked(ctx, func() error {
		if now := c.head.Load(); c.isCheckpoint(msg, now.tree) {
			c.head.Store(&head{Note: now.Note, Checkpoint: msg, tree: now.tree})
		}
		return nil
	})
}

func (c *logCopy) isCheckpoint(msg []byte, tree tlog.Tree) bool {
	n, err := note.Open(msg, note.VerifierList(c.verifier))
	return err == nil && n.Text == string(artifact.FormatCheckpoint(c.name, tree))
}

// accept proves h consistent with the head. If h is newer, it becomes the head.
func (c *logCopy) accept(ctx context.Context, h *head, from origin) error {
	if now := c.head.Load(); now != nil && h.tree.N <= now.tree.N {
		return c.checkPrefix(h, now, c.reader(ctx, now.tree, from))
	}
	if from == fromDisk { // a local read must not wait for the lock, whose holder may wait for the centre
		return errNotStored
	}

	if other := c.offered.Load(); other == nil || other.tree.N < h.tree.N {
		c.offered.Store(h)
	}
	return c.locked(ctx, func() error {
		// Each move costs a round trip and an fsync. One move to the newest head serves all callers.
		if newest := c.offered.Swap(nil); newest != nil && newest.tree.N > h.tree.N {
			_ = c.advance(ctx, newest) // the caller that offered newest gets the error in its turn
		}
		return c.advance(ctx, h)
	})
}

// advance does the work of accept. The caller has the lock.
func (c *logCopy) advance(ctx context.Context, h *head) error {
	now := c.head.Load()
	if now == nil {
		now = &head{}
	} else if h.tree.N <= now.tree.N {
		return c.checkPrefix(h, now, c.reader(ctx, now.tree, fromCentre))
	}

	// Tiles of a forked tree must not replace the stored ones, so they wait for the proof.
	r := c.reader(ctx, h.tree, fromCentre)
	r.staged = map[tlog.Tile][]byte{}
	if _, err := tlog.TreeHash(h.tree.N, r); err != nil {
		return err
	}
	if err := c.checkPrefix(now, h, r); err != nil {
		return err
	}

	r.saveStaged()
	c.head.Store(&head{Note: h.Note, Checkpoint: now.Checkpoint, tree: h.tree})
	_ = c.saveHead() // Run tries again, and reports the error
	return nil
}

// saveHead writes the head, after its tiles. The caller has the lock.
func (c *logCopy) saveHead() error {
	if err := c.tiles.Flush(); err != nil {
		return err
	}

	h := c.head.Load()
	if h == c.saved {
		return nil
	}
	if err := disk.ReplaceJSON(filepath.Join(c.dir, "head"), h); err != nil {
		return err
	}
	c.saved = h
	return nil
}

// checkPrefix checks that the tree of a is a prefix of the tree of b, which r reads.
func (c *logCopy) checkPrefix(a, b *head, r tlog.HashReader) (err error) {
	if a.tree.N == 0 || a.tree == b.tree {
		return nil
	}

	fork := artifact.Fork{Database: c.name, A: a.Note, B: b.Note}
	if a.tree.N < b.tree.N {
		fork.Derived, err = tlog.TreeHash(a.tree.N, r)
		if err != nil || fork.Derived == a.tree.Hash {
			return err
		}
		if fork.Proof, err = tlog.ProveTree(b.tree.N, a.tree.N, r); err != nil {
			return err
		}
	}
	return c.refuseFork(fork)
}
