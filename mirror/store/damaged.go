package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"modmirror/mirror/artifact"
)

// Limits on how many damaged files are kept after they have been replaced or are no longer needed.
// The oldest are deleted first.
const (
	DamagedFiles = 16
	DamagedBytes = 256 << 20
)

const damagedDir = quarantineDir + "/damaged"

// Damage is the kind of defect of a stored blob.
type Damage string

// The ways in which a blob can be damaged.
const (
	Intact     Damage = ""
	Missing    Damage = "missing"    // no file exists
	WrongBytes Damage = "bytes"      // the contents do not match the digest
	Unreadable Damage = "unreadable" // the disk returns an error
)

// Damaged describes a blob that [Store.Condemn] has set aside. It is stored in
// quarantine/damaged/<digest>.json.
type Damaged struct {
	Time   time.Time `json:"time"`
	Damage Damage    `json:"damage"`
	Reason string    `json:"reason"`
	Digest string    `json:"digest"` // the expected digest, which is also the file name
	Size   int64     `json:"size"`   // the size of the damaged file; -1 if unknown
	// Unnamed is true if this node no longer needs the blob, so it will not be repaired; see
	// [Store.MarkUnneeded].
	Unnamed bool `json:"unnamed,omitempty"`

	// Replaced is true if the store has an intact copy of the blob again.
	Replaced bool `json:"-"`
}

// Condemn reads the blob d again and, if it is still damaged, moves it to quarantine/damaged. It
// returns Intact if the caller's failed read was transient, or if the blob was replaced meanwhile.
// Open files stay readable. Afterwards the blob is missing, so this node does not acknowledge it.
//
// The damaged file is kept at least until the blob is replaced. It takes no extra space, may be the
// last copy, and may become readable again. After that, DamagedFiles and DamagedBytes apply. These
// limits are separate from those for rejected downloads, so that neither kind of file evicts the
// other.
//
// The description is written before the rename, so no file lacks one. After a crash before the
// rename, the blob is still in place, and the damage is found again.
func (s *Store) Condemn(ctx context.Context, d artifact.Digest, reason string) (Damage, error) {
	damage, id, err := s.damaged.inspect(ctx, d)
	if err != nil || damage == Intact || damage == Missing {
		return damage, err
	}

	s.damaged.mu.Lock()
	defer s.damaged.mu.Unlock()

	about := Damaged{Time: time.Now().UTC(), Damage: damage, Reason: artifact.Clip(reason, maxReason),
		Digest: d.String(), Size: id.size}
	now, err := s.damaged.add(d, id, about)
	if err != nil || now != damage {
		return now, err
	}
	return damage, s.damaged.trim()
}

// inspect reads a blob, and returns the kind of damage and the identity of the file that it read.
// Both are meaningless if there is an error.
func (q *damagedShelf) inspect(ctx context.Context, d artifact.Digest) (Damage, fileID, error) {
	s := q.s
	fi, err := s.root.Lstat(blobName(d))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Missing, fileID{}, nil
	case errors.Is(err, syscall.EIO):
		return Unreadable, fileID{size: -1}, nil
	case err != nil:
		return Intact, fileID{}, fmt.Errorf("look at blob %s: %v: %w", d, err, artifact.ErrUnavailable)
	case !fi.Mode().IsRegular():
		return WrongBytes, fileIDOf(fi), nil
	}

	f, err := s.open(artifact.Ref{Digest: d, Size: fi.Size()})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Missing, fileID{}, nil
	case errors.Is(err, artifact.ErrDamaged):
		// The file's size or type has changed since the Lstat call above.
		return WrongBytes, fileIDOf(fi), nil
	case err != nil:
		return Intact, fileID{}, err
	}
	defer f.Close()

	got, err := digestAll(ctx, s.content(f, fi.Size()))
	switch {
	case ctx.Err() != nil:
		return Intact, fileID{}, context.Cause(ctx)
	case err != nil:
		return Unreadable, fileIDOf(fi), nil
	case got.Digest == d:
		return Intact, fileIDOf(fi), nil
	}
	return WrongBytes, fileIDOf(fi), nil
}

// Damaged returns the metadata of the damaged blobs in the quarantine, oldest first.
func (s *Store) Damaged() ([]Damaged, error) {
	s.damaged.mu.Lock()
	defer s.damaged.mu.Unlock()
	return s.damaged.list()
}

// MarkUnneeded records that a damaged blob will not be repaired, because no manifest refers to it
// or this node need not store it. From then on it counts towards DamagedFiles and DamagedBytes.
func (s *Store) MarkUnneeded(d artifact.Digest) error {
	s.damaged.mu.Lock()
	defer s.damaged.mu.Unlock()
	about, err := readDescription[Damaged](&s.damaged.shelf, d.String())
	if err != nil || about.Unnamed {
		return err
	}

	about.Unnamed = true
	if err := s.damaged.describe(about.Digest, about); err != nil {
		return err
	}
	return s.damaged.trim()
}

// damagedShelf is the directory quarantine/damaged. It is created on first use.
type damagedShelf struct{ shelf }

// add moves a blob to quarantine/damaged, provided that it is still the file identified by id. It
// returns the blob's current state.
func (q *damagedShelf) add(d artifact.Digest, id fileID, about Damaged) (Damage, error) {
	if err := q.s.Err(); err != nil {
		return about.Damage, err
	}
	if err := q.s.makeDirs(damagedDir); err != nil {
		return about.Damage, err
	}
	if err := q.describe(about.Digest, about); err != nil {
		return about.Damage, err
	}

	q.s.renaming.Lock()
	defer q.s.renaming.Unlock()
	name := blobName(d)
	fi, err := q.s.root.Lstat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Missing, nil
	case err == nil && fileIDOf(fi) != id:
		// A verified copy has replaced the damaged file since we read it.
		return Intact, nil
	}

	q.s.verified.forget(d)
	if err := q.s.disk.Rename(name, q.file(about.Digest)); err != nil {
		return about.Damage, q.s.writeError("move a damaged blob out of the way", err)
	}
	return about.Damage, q.s.syncMove(damagedDir, path.Dir(name))
}

// list returns the metadata of the damaged files, oldest first. Files with malformed metadata sort
// first.
func (q *damagedShelf) list() ([]Damaged, error) {
	digests, err := q.digests()
	if err != nil {
		return nil, err
	}

	var held []Damaged
	for _, d := range digests {
		about, _ := readDescription[Damaged](&q.shelf, d.String())
		about.Digest = d.String()
		_, err = q.s.root.Lstat(blobName(d))
		about.Replaced = err == nil
		held = append(held, about)
	}

	slices.SortStableFunc(held, func(a, b Damaged) int {
		return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.Digest, b.Digest))
	})
	return held, nil
}

// trim deletes the oldest replaced or unneeded files until the rest are within the limits.
func (q *damagedShelf) trim() error {
	held, err := q.list()
	if err != nil {
		return fmt.Errorf("list damaged blobs: %v: %w", err, artifact.ErrUnavailable)
	}

	held = slices.DeleteFunc(held, func(d Damaged) bool { return !d.Replaced && !d.Unnamed })
	size := int64(0)
	for _, d := range held {
		size += max(d.Size, 0)
	}

	for len(held) > q.maxFiles || len(held) > 0 && size > q.maxBytes {
		if err := q.drop(held[0].Digest); err != nil {
			return fmt.Errorf("remove an old damaged blob: %v: %w", err, artifact.ErrUnavailable)
		}
		size -= max(held[0].Size, 0)
		held = held[1:]
	}
	return nil
}
