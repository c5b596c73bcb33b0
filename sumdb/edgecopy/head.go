package edgecopy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/checkpoint"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/task"
	"modmirror/sumdb"
)

// logCopy is the local copy of the central mirror's own checksum database, as signed with one key.
type logCopy struct {
	key, name string
	verifier  note.Verifier
	dir       string
	centre    sumdb.Source
	requests  task.Semaphore // limits requests to the centre; shared by all copies
	log       *slog.Logger

	tiles   *sumdb.TileStore
	answers lru.Cache[module.Version, answer] // verified lookup responses

	lock      task.Semaphore       // held while the head is changed or saved
	head      atomic.Pointer[head] // the newest proven head; nil if there is none yet
	savedHead *head                // guarded by lock; the head on disk
	// newestWaiting is the newest head among the callers that are waiting for the lock. Whichever
	// caller gets the lock first advances directly to that head.
	newestWaiting atomic.Pointer[head]

	fork         atomic.Pointer[artifact.Fork] // fork evidence waiting to be written to disk, or nil
	headFailures atomic.Int64                  // consecutive failed attempts to fetch the centre's head

	refetchTimedOut atomic.Pointer[time.Time] // when a client's wait for a replacement last timed out

	progress
}

// head is an immutable signed tree head. Its exported fields are saved as JSON in the file "head".
type head struct {
	Note       []byte `json:"note"`
	Checkpoint []byte `json:"checkpoint,omitempty"`

	tree tlog.Tree
}

// answerBytes is the size in bytes of the cache of lookup responses in each [logCopy].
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

	if c.savedHead, err = c.readHead(); err != nil {
		c.log.Warn("the stored head is not readable, and is fetched again", "err", err)
	}
	c.head.Store(c.savedHead)
	return c, nil
}

// readHead returns the tree head that is saved on disk, or nil if there is none.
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

// get requests /sumdb/<name>/<path> from the centre.
func (c *logCopy) get(ctx context.Context, path string, limit int64) ([]byte, error) {
	if !c.requests.Acquire(ctx) {
		return nil, fmt.Errorf("too many requests wait for the primary mirror: %w", ctx.Err())
	}
	defer c.requests.Release()

	return c.centre.Get(ctx, "/sumdb/"+c.name+"/"+path, limit)
}

// withLock calls f while holding c.lock.
func (c *logCopy) withLock(ctx context.Context, f func() error) error {
	if !c.lock.Acquire(ctx) {
		return fmt.Errorf("wait for a newer head of %s: %w", c.name, ctx.Err())
	}
	defer c.lock.Release()
	return f()
}

// refresh fetches and verifies the centre's newest tree head, and makes it the current one if it is
// newer.
func (c *logCopy) refresh(ctx context.Context) (err error) {
	defer func() {
		if err == nil {
			c.headFailures.Store(0)
		} else if !errors.Is(err, context.Canceled) {
			c.headFailures.Add(1)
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
	if current := c.head.Load(); !c.isCheckpoint(current.Checkpoint, current.tree) {
		c.refreshCheckpoint(ctx)
	}
	return nil
}

// isCentreDown reports whether the last two attempts to fetch the centre's head failed.
func (c *logCopy) isCentreDown() bool { return c.headFailures.Load() > 1 }

// refreshCheckpoint fetches the centre's checkpoint for the current tree head. A checkpoint is the
// same head, signed in the format of [checkpoint.Format]. If the centre's checkpoint is for
// a different tree, the old checkpoint is kept until the next attempt.
func (c *logCopy) refreshCheckpoint(ctx context.Context) {
	msg, err := c.get(ctx, "checkpoint", artifact.MaxTreeHead)
	if err != nil {
		return
	}

	_ = c.withLock(ctx, func() error {
		if current := c.head.Load(); c.isCheckpoint(msg, current.tree) {
			c.head.Store(&head{Note: current.Note, Checkpoint: msg, tree: current.tree})
		}
		return nil
	})
}

func (c *logCopy) isCheckpoint(msg []byte, tree tlog.Tree) bool {
	n, err := note.Open(msg, note.VerifierList(c.verifier))
	return err == nil && n.Text == string(checkpoint.Format(c.name, tree))
}

// accept proves h consistent with the current head, and makes it the current head if it is newer.
func (c *logCopy) accept(ctx context.Context, h *head, from origin) error {
	if current := c.head.Load(); current != nil && h.tree.N <= current.tree.N {
		return c.checkPrefix(h, current, c.reader(ctx, current.tree, from))
	}
	// Advancing the head needs the lock, whose holder may be waiting for the centre. A read from
	// disk must not block on that.
	if from == fromDisk {
		return errNotStored
	}

	if other := c.newestWaiting.Load(); other == nil || other.tree.N < h.tree.N {
		c.newestWaiting.Store(h)
	}
	return c.withLock(ctx, func() error {
		// Advancing the head costs a round trip and an fsync. Go straight to the newest head that
		// any waiting caller has, so that the others need not advance it again.
		if newest := c.newestWaiting.Swap(nil); newest != nil && newest.tree.N > h.tree.N {
			// Ignore the error. The caller that supplied this head will try it again and get the
			// error itself.
			_ = c.advance(ctx, newest)
		}
		return c.advance(ctx, h)
	})
}

// advance implements [logCopy.accept]. The caller must hold c.lock.
func (c *logCopy) advance(ctx context.Context, h *head) error {
	current := c.head.Load()
	if current == nil {
		current = &head{}
	} else if h.tree.N <= current.tree.N {
		return c.checkPrefix(h, current, c.reader(ctx, current.tree, fromCentre))
	}

	// Keep the new tiles in memory until the tree is proven consistent, so that tiles from a fork
	// cannot overwrite the stored ones.
	r := c.reader(ctx, h.tree, fromCentre)
	r.staged = map[tlog.Tile][]byte{}
	if _, err := tlog.TreeHash(h.tree.N, r); err != nil {
		return err
	}
	if err := c.checkPrefix(current, h, r); err != nil {
		return err
	}

	r.saveStaged()
	c.head.Store(&head{Note: h.Note, Checkpoint: current.Checkpoint, tree: h.tree})
	// If this write fails, Run retries it and reports the error.
	_ = c.saveHead()
	return nil
}

// saveHead flushes the tiles and then writes the head to disk. The caller must hold c.lock.
func (c *logCopy) saveHead() error {
	if err := c.tiles.Flush(); err != nil {
		return err
	}

	h := c.head.Load()
	if h == c.savedHead {
		return nil
	}
	if err := disk.ReplaceJSON(filepath.Join(c.dir, "head"), h); err != nil {
		return err
	}
	c.savedHead = h
	return nil
}

// checkPrefix checks that a.tree is a prefix of b.tree, reading the hashes of b.tree from r. If the
// trees are inconsistent, checkPrefix records a fork.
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
