package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"sync/atomic"

	"modmirror/mirror/artifact"
)

// Trash holds unreferenced blobs until the garbage collector deletes them.
//
// Open, Durable and DurableIntact restore a blob that is only in the trash: they verify its digest
// and rename it back. After a crash during a move, the complete blob is in one of the two
// directories, where these methods find it.
//
// Moving or deleting a blob requires exclusive access, which [Store.Reserve] prevents. A caller
// that reserves a blob and then finds it can therefore rely on it until it releases the
// reservation. [Trash.Add] and [Trash.Drop] call their confirm callback while they have exclusive
// access, so no caller can start to rely on the blob between the confirmation and the removal.
type Trash struct {
	store    *Store
	restored atomic.Int64
}

const trashDir = "trash"

func trashName(d artifact.Digest) string {
	h := d.String()
	return trashDir + "/" + h[:2] + "/" + h
}

// Add durably moves the blob d to the trash. It does nothing if d is reserved or missing, or if
// confirm returns false. The callback runs just before the move, with exclusive access to d, and
// must not reserve a blob.
func (t *Trash) Add(d artifact.Digest, confirm func() bool) (moved bool, err error) {
	s := t.store
	done, ok, err := s.beginRemoval(d)
	if !ok {
		return false, err
	}
	defer done()
	if fi, err := s.root.Lstat(blobName(d)); err != nil || !fi.Mode().IsRegular() || !confirm() {
		return false, nil
	}

	from, to := blobName(d), trashName(d)
	if err := s.makeDirs(trashDir, path.Dir(to)); err != nil {
		return false, err
	}
	s.verified.forget(d)
	if err := s.disk.Rename(from, to); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, s.writeError("rename a blob", err)
	}
	return true, s.syncMove(path.Dir(to), path.Dir(from))
}

// Drop deletes a blob from the trash, under the same conditions as [Trash.Add]. It does not fsync,
// because it is harmless if the file reappears after a power failure.
func (t *Trash) Drop(d artifact.Digest, confirm func() bool) (removed bool, err error) {
	s := t.store
	done, ok, err := s.beginRemoval(d)
	if !ok {
		return false, err
	}
	defer done()
	if fi, err := s.root.Lstat(trashName(d)); err != nil || !fi.Mode().IsRegular() || !confirm() {
		return false, nil
	}

	if err := s.disk.Remove(trashName(d)); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("remove sha256:%s from the trash: %v: %w", d, err, artifact.ErrUnavailable)
	}
	return true, nil
}

// restore moves r back to blobs/. The error matches [fs.ErrNotExist] if the trash has no intact
// copy. The caller must hold a reservation.
func (t *Trash) restore(ctx context.Context, r artifact.Ref) error {
	s := t.store
	f, err := openIn(s.root, trashName(r.Digest), r)
	if errors.Is(err, artifact.ErrDamaged) {
		err = fmt.Errorf("open %v: the copy in the trash is damaged: %w", r, fs.ErrNotExist)
	}
	if err != nil {
		return err
	}
	defer f.Close()

	got, err := digestAll(ctx, s.blobReader(f, r.Size))
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("open %v: %w", r, context.Cause(ctx))
	case err != nil || got != r:
		return fmt.Errorf("open %v: the copy in the trash is %v: %v: %w", r, got, err, fs.ErrNotExist)
	}

	if err := s.Err(); err != nil {
		return err
	}
	sh := s.shard(r.Digest)
	if err := sh.create(); err != nil {
		return err
	}

	s.renameMu.Lock()
	defer s.renameMu.Unlock()
	if fi, err := s.root.Lstat(blobName(r.Digest)); err == nil && fi.Size() == r.Size {
		return nil // a concurrent caller has already restored it
	}
	if err := sh.add(trashName(r.Digest), r.Digest); err != nil {
		return s.writeError("rename a blob", err)
	}
	t.restored.Add(1)
	return s.syncMove(sh.name, path.Dir(trashName(r.Digest)))
}

// openRestored is like open, but first restores the blob from the trash if necessary. If the store
// no longer accepts writes, it opens the file directly in the trash.
func (s *Store) openRestored(ctx context.Context, r artifact.Ref) (*os.File, error) {
	f, openErr := s.open(r)
	if !errors.Is(openErr, fs.ErrNotExist) {
		return f, openErr
	}
	if _, err := s.root.Lstat(trashDir); errors.Is(err, fs.ErrNotExist) {
		return nil, openErr // there is no trash to restore the blob from
	}

	defer s.Reserve(r.Digest)()
	if f, err := s.open(r); !errors.Is(err, fs.ErrNotExist) { // restored in the meantime
		return f, err
	}

	err := s.Trash.restore(ctx, r)
	switch {
	case err == nil:
		return s.open(r)
	case errors.Is(err, fs.ErrNotExist):
		return nil, openErr
	case s.Err() != nil:
		return openIn(s.root, trashName(r.Digest), r)
	}
	return nil, err
}

// Restored returns how many blobs were restored from the trash since the store was opened.
func (s *Store) Restored() int64 { return s.Trash.restored.Load() }
