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
	"modmirror/mirror/base/printable"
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
	// Unneeded is true if this node no longer needs the blob, so it will not be repaired; see
	// [Store.MarkUnneeded].
	Unneeded bool `json:"unnamed,omitempty"`

	// Replaced is true if the store has an intact copy of the blob again.
	Replaced bool `json:"-"`
}

// Condemn reads the blob d again and, if it is still damaged, moves it to quarantine/damaged. It
// returns Intact if the caller's failed read was transient, or if the blob was replaced meanwhile.
// Open files stay readable. After the move the blob counts as missing, so this node no longer
// tells its peers that it has a copy.
//
// The damaged file is kept at least until the blob is replaced: it occupies no more space than
// before, may be the last copy, and may become readable again. Once the blob is replaced, the file
// counts towards DamagedFiles and DamagedBytes. These limits are separate from those for rejected
// downloads, so that neither kind of file evicts the other.
//
// The [Damaged] metadata is written before the file is moved, so every quarantined file has
// metadata. After a crash in between, the blob is still in place, and the damage is found again.
func (s *Store) Condemn(ctx context.Context, d artifact.Digest, reason string) (Damage, error) {
	damage, id, err := s.damaged.inspect(ctx, d)
	if err != nil || damage == Intact || damage == Missing {
		return damage, err
	}

	s.damaged.mu.Lock()
	defer s.damaged.mu.Unlock()

	meta := Damaged{
		Time:   time.Now().UTC(),
		Damage: damage,
		Reason: printable.Clip(reason, maxReason),
		Digest: d.String(),
		Size:   id.size,
	}
	current, err := s.damaged.add(d, id, meta)
	if err != nil || current != damage {
		return current, err
	}
	return damage, s.damaged.trim()
}

// inspect reads a blob, and returns the kind of damage and the identity of the file that it read.
// Both are meaningless if there is an error.
func (area *damagedArea) inspect(ctx context.Context, d artifact.Digest) (Damage, fileID, error) {
	s := area.store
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

	got, err := digestAll(ctx, s.blobReader(f, fi.Size()))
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
	meta, err := readMetadata[Damaged](&s.damaged.holdingArea, d.String())
	if err != nil || meta.Unneeded {
		return err
	}

	meta.Unneeded = true
	if err := s.damaged.writeMetadata(meta.Digest, meta); err != nil {
		return err
	}
	return s.damaged.trim()
}

// damagedArea is the directory quarantine/damaged. It is created on first use.
type damagedArea struct{ holdingArea }

// add moves a blob to quarantine/damaged, provided that it is still the file identified by id. It
// returns Missing if the file has since been deleted, Intact if it has been replaced, and
// otherwise meta.Damage.
func (area *damagedArea) add(d artifact.Digest, id fileID, meta Damaged) (Damage, error) {
	if err := area.store.Err(); err != nil {
		return meta.Damage, err
	}
	if err := area.store.makeDirs(damagedDir); err != nil {
		return meta.Damage, err
	}
	if err := area.writeMetadata(meta.Digest, meta); err != nil {
		return meta.Damage, err
	}

	area.store.renameMu.Lock()
	defer area.store.renameMu.Unlock()
	name := blobName(d)
	fi, err := area.store.root.Lstat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Missing, nil
	case err == nil && fileIDOf(fi) != id:
		// A verified copy has replaced the damaged file since we read it.
		return Intact, nil
	}

	area.store.verified.forget(d)
	if err := area.store.disk.Rename(name, area.file(meta.Digest)); err != nil {
		return meta.Damage, area.store.writeError("move a damaged blob out of the way", err)
	}
	return meta.Damage, area.store.syncMove(damagedDir, path.Dir(name))
}

// list returns the metadata of the damaged files, oldest first. Files with malformed metadata sort
// first.
func (area *damagedArea) list() ([]Damaged, error) {
	digests, err := area.digests()
	if err != nil {
		return nil, err
	}

	var files []Damaged
	for _, d := range digests {
		meta, _ := readMetadata[Damaged](&area.holdingArea, d.String())
		meta.Digest = d.String()
		_, err = area.store.root.Lstat(blobName(d))
		meta.Replaced = err == nil
		files = append(files, meta)
	}

	slices.SortStableFunc(files, func(a, b Damaged) int {
		return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.Digest, b.Digest))
	})
	return files, nil
}

// trim deletes the oldest replaced or unneeded files until the rest are within the limits.
func (area *damagedArea) trim() error {
	files, err := area.list()
	if err != nil {
		return fmt.Errorf("list damaged blobs: %v: %w", err, artifact.ErrUnavailable)
	}

	files = slices.DeleteFunc(files, func(d Damaged) bool { return !d.Replaced && !d.Unneeded })
	size := int64(0)
	for _, d := range files {
		size += max(d.Size, 0)
	}

	for len(files) > area.maxFiles || len(files) > 0 && size > area.maxBytes {
		if err := area.drop(files[0].Digest); err != nil {
			return fmt.Errorf("remove an old damaged blob: %v: %w", err, artifact.ErrUnavailable)
		}
		size -= max(files[0].Size, 0)
		files = files[1:]
	}
	return nil
}
