package ledger

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
)

const (
	copiesDir = "copies"
	// restoredPrefix takes the place of a node's id in the name of a file that a restore has written.
	restoredPrefix = "restored-"
)

// Copies has all rows that a node keeps: its own ledger, and a [Copy] of each other node's.
type Copies struct {
	Own *Ledger

	mu   sync.Mutex
	byID map[string]*Copy // guarded by mu
}

// OpenCopies finds the copies beside a ledger. It does not read their rows.
func OpenCopies(own *Ledger) *Copies {
	c := &Copies{Own: own, byID: map[string]*Copy{}}
	dir := filepath.Join(own.config.Dir, copiesDir)
	_ = disk.Sweep(dir) // best effort, as for the ledger's own file

	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		own.config.Log.Warn("cannot read the copies of other nodes' download history", "err", err)
	}
	for _, entry := range entries {
		id, isCopy := strings.CutSuffix(entry.Name(), copySuffix)
		info, err := entry.Info()
		if !isCopy || err != nil {
			continue
		}

		found := c.Of(id)
		found.file.size = info.Size()
		if _, err := disk.ReadJSON(found.path(finalSuffix), &found.state); err != nil {
			found.state = Copied{} // so queries warn if the node is removed
		}
	}
	return c
}

// DeleteCopies deletes the copies in the ledger directory dir.
func DeleteCopies(dir string) error { return os.RemoveAll(filepath.Join(dir, copiesDir)) }

// RestoredFile returns the path at which a restore leaves a stream in the ledger directory dir.
// [Copies.AdoptRestored] reads it.
func RestoredFile(dir string, at time.Time) string {
	return filepath.Join(dir, copiesDir, restoredPrefix+at.UTC().Format("20060102T150405.000")+copySuffix)
}

// Of returns the copy of a node. It has no file until its first update.
func (c *Copies) Of(id string) *Copy {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID[id] == nil {
		c.byID[id] = &Copy{ID: id, own: c.Own, busy: make(task.Semaphore, 1)}
	}
	return c.byID[id]
}

// All returns the copies, in no particular order.
func (c *Copies) All() []*Copy {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.byID))
}

// Coverage returns what the ledger and the copies that this process has updated have of former members.
func (c *Copies) Coverage() Coverage {
	all := []Coverage{c.Own.covered()}
	for _, peer := range c.All() {
		peer.mu.Lock()
		coverage := Union(peer.file.coverage)
		peer.mu.Unlock()

		delete(coverage.Copied, peer.ID)
		all = append(all, coverage)
	}
	return Union(all...)
}

// Delete deletes the copy of a node.
func (c *Copies) Delete(ctx context.Context, id string) error {
	return c.deleteAfter(ctx, id, func(*Copy) error { return nil })
}

func (c *Copies) deleteAfter(ctx context.Context, id string, use func(*Copy) error) error {
	peer := c.Of(id)
	release, err := peer.busy.Take(ctx)
	if err != nil {
		return err
	}
	defer release()

	if err := use(peer); err != nil {
		return err
	}
	if err := errors.Join(removeFile(peer.path(finalSuffix)), removeFile(peer.path(copySuffix))); err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.byID, id)
	return nil
}

// Adopt moves the rows of a former member from its copy into the ledger. From there, the other nodes
// copy them again. Damage loses only the rows after it.
func (c *Copies) Adopt(ctx context.Context, id string) error {
	return c.deleteAfter(ctx, id, func(peer *Copy) error {
		r, err := peer.open()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		defer r.Close()

		coverage, err := r.read(ctx, 0, c.Own.ImportStream)
		if errors.Is(err, errDamagedCopy) {
			c.Own.config.Log.Warn("some download history of a former member is lost", "file", r.Name(), "err", err)
		} else if err != nil {
			return err
		}
		return c.Own.CoverAll(ctx, coverage)
	})
}

// AdoptRestored moves the rows that a restore has left into the ledger.
func (c *Copies) AdoptRestored(ctx context.Context) (err error) {
	for _, peer := range c.All() {
		if strings.HasPrefix(peer.ID, restoredPrefix) {
			err = errors.Join(err, c.Adopt(ctx, peer.ID))
		}
	}
	return err
}

// Sent tells what a backup has got of a node's ledger and copies. The zero value means nothing.
type Sent struct {
	// Coverage calls a copy final if it is up to date. That holds only while the backup is continued.
	Coverage Coverage

	own    Position
	copies map[*Copy]sentCopy
	oldest uint32 // see [StreamWriter]
}

type sentCopy struct {
	generation int
	size       int64
	isCurrent  bool
	coverage   Coverage
}

// HasChanged reports whether [Copies.WriteRows] would add anything to s.
func (c *Copies) HasChanged(s Sent) bool {
	return c.Own.HasChanged(s.own) || slices.ContainsFunc(c.All(), func(peer *Copy) bool {
		peer.mu.Lock()
		defer peer.mu.Unlock()

		sent := s.copies[peer]
		isSameFile := sent.generation == peer.file.generation && sent.size == peer.file.size
		return !isSameFile || sent.isCurrent != peer.isCurrentLocked()
	})
}

// HasExpired reports whether s has rows that the ledger would have removed by now.
func (c *Copies) HasExpired(s Sent) bool { return s.oldest < c.Own.expired.Load() }

// IsExpired reports whether the ledger has removed the rows from up to a time.
func (c *Copies) IsExpired(t time.Time) bool { return seconds(t) < c.Own.expired.Load() }

// WriteRows writes the rows of the ledger and of the copies that s lacks. It skips the damaged part
// of a copy. The caller must end the stream.
func (c *Copies) WriteRows(ctx context.Context, out *StreamWriter, s Sent) (Sent, error) {
	out.expired = c.Own.expired.Load()
	if s.copies != nil {
		out.oldest = s.oldest
	}

	// The copies come first, because their rows can move to the ledger meanwhile.
	next := Sent{copies: map[*Copy]sentCopy{}}
	var all []Coverage
	for _, peer := range c.All() {
		sent, err := peer.writeRows(ctx, out, s.copies[peer])
		if err != nil {
			return s, err
		}
		next.copies[peer], all = sent, append(all, sent.coverage)
	}

	var err error
	if next.own, err = c.Own.Position(ctx); err != nil {
		return s, err
	}
	own, err := c.Own.writeRows(ctx, out, s.own)
	if err != nil {
		return s, err
	}

	self := own.Copied[c.Own.config.Node]
	self.IsFinal = true
	own.Copied[c.Own.config.Node] = self
	next.Coverage, next.oldest = Union(append(all, own)...), out.oldest
	return next, nil
}

func (c *Copy) writeRows(ctx context.Context, out *StreamWriter, sent sentCopy) (sentCopy, error) {
	r, err := c.open()
	next := sentCopy{generation: r.generation, size: r.size, isCurrent: r.isCurrent}
	if errors.Is(err, fs.ErrNotExist) {
		return next, nil
	}
	if err != nil {
		return sent, err
	}
	defer r.Close()

	use := out.Append
	if sent.generation != r.generation {
		sent.size = 0
	}
	if sent.size == r.size {
		use = func(context.Context, io.Reader) (Coverage, error) { return sent.coverage, nil }
	}

	r.state.IsFinal = r.isCurrent
	if next.coverage, err = r.read(ctx, sent.size, use); errors.Is(err, errDamagedCopy) {
		c.own.config.Log.Warn("the backup lacks some download history of another node", "file", r.Name(), "err", err)
		return next, nil
	}
	return next, err
}

// WriteAll writes a stream with all rows of the ledger and the copies, for a backup.
func (c *Copies) WriteAll(ctx context.Context, w io.Writer) error {
	out := NewStreamWriter(w)
	sent, err := c.WriteRows(ctx, out, Sent{})
	if err != nil {
		return err
	}

	sent.Coverage.reopen(c.Own.config.Node)
	for peer := range sent.copies {
		sent.Coverage.reopen(peer.ID)
	}
	return out.End(sent.Coverage)
}

// WriteStopped is [Copies.WriteAll] for the ledger directory of the stopped node with the given id.
func WriteStopped(ctx context.Context, w io.Writer, dir, id string) error {
	c := readOnly(dir)
	c.Node = id
	l := Open(c)
	defer l.Close()
	return OpenCopies(l).WriteAll(ctx, w)
}
