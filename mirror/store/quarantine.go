package store

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
)

// Limits on the quarantine, which keeps rejected downloads. To stay within them, the oldest files
// are deleted first.
const (
	QuarantineFiles = 64
	QuarantineBytes = 1 << 30
)

// LimitQuarantine lowers the size limits for rejected downloads and for damaged blobs to at most
// the given number of bytes each. Call it before the store is used.
func (s *Store) LimitQuarantine(bytes int64) {
	s.quarantine.maxBytes = min(bytes, QuarantineBytes)
	s.damaged.maxBytes = min(bytes, DamagedBytes)
}

// Quarantined describes a file in the quarantine. It is saved beside that file as <digest>.json.
type Quarantined struct {
	Time   time.Time `json:"time"` // the time of the first failed check
	Reason string    `json:"reason"`
	Digest string    `json:"digest"` // the digest of the bytes; also the name of their file
	Size   int64     `json:"size"`
	Module string    `json:"module,omitempty"` // "path@version"
}

// maxReason is the maximum length of a saved reason, in bytes.
const maxReason = 4 << 10

// Quarantine closes the draft and keeps its data together with the reason, so that an operator can
// inspect a rejected download. The data is never served. Identical data is kept only once, with the
// first reason. A draft that exceeded its limit is kept truncated. The [Quarantined] metadata is
// written before the data is moved, so that a crash cannot leave a file without metadata.
func (d *Draft) Quarantine(mv module.Version, reason string) error {
	defer d.Discard()
	if d.f == nil {
		return d.closedError("quarantine")
	}
	if err := d.store.Err(); err != nil {
		return err
	}

	if err := d.spill(); err != nil {
		return err
	}
	// Do the slow fsync before the quarantine is locked.
	if err := d.sync(); err != nil {
		return err
	}
	return d.store.quarantine.add(d, mv, reason)
}

// Quarantined returns the metadata of the quarantined files, oldest first.
func (s *Store) Quarantined() ([]Quarantined, error) {
	s.quarantine.mu.Lock()
	defer s.quarantine.mu.Unlock()
	return s.quarantine.list()
}

// quarantineArea manages the quarantine/ directory.
type quarantineArea struct{ holdingArea }

// add moves a draft's file into the quarantine, unless an identical file is already there.
func (area *quarantineArea) add(d *Draft, mv module.Version, reason string) error {
	ref := d.Ref()
	area.mu.Lock()
	defer area.mu.Unlock()
	if ref.Size > area.maxBytes {
		return fmt.Errorf("quarantine %v: more than the limit of %d bytes: %w",
			ref, area.maxBytes, artifact.ErrUnavailable)
	}

	files, err := area.list()
	if err != nil {
		return fmt.Errorf("list quarantine: %v: %w", err, artifact.ErrUnavailable)
	}
	meta := Quarantined{
		Time:   time.Now().UTC(),
		Reason: printable.Clip(reason, maxReason),
		Digest: ref.Digest.String(),
		Size:   ref.Size,
		Module: mv.String(),
	}
	if slices.ContainsFunc(files, func(h Quarantined) bool { return h.Digest == meta.Digest }) {
		return nil
	}

	size := totalSize(files)
	for len(files) > 0 && (len(files) >= area.maxFiles || size+ref.Size > area.maxBytes) {
		if err := area.drop(files[0].Digest); err != nil {
			return fmt.Errorf("remove an old file from the quarantine: %v: %w", err, artifact.ErrUnavailable)
		}
		size -= files[0].Size
		files = files[1:]
	}

	if err := area.writeMetadata(meta.Digest, meta); err != nil {
		return err
	}
	if err := area.store.disk.Rename(d.name, area.file(meta.Digest)); err != nil {
		return area.store.writeError("rename a draft", err)
	}
	d.name = "" // the file has moved, so Discard has nothing to remove
	if err := area.store.disk.SyncDir(quarantineDir); err != nil {
		return area.store.writeError("fsync the quarantine", err)
	}
	return nil
}

// list returns the metadata of the quarantined files, oldest first. Files with malformed metadata
// sort first.
func (area *quarantineArea) list() ([]Quarantined, error) {
	digests, err := area.digests()
	if err != nil {
		return nil, err
	}

	var files []Quarantined
	for _, d := range digests {
		fi, err := area.store.root.Lstat(area.file(d.String()))
		if err != nil {
			return nil, err
		}
		meta, _ := readMetadata[Quarantined](&area.holdingArea, d.String())
		meta.Digest, meta.Size = d.String(), fi.Size()
		files = append(files, meta)
	}

	slices.SortStableFunc(files, func(a, b Quarantined) int {
		return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.Digest, b.Digest))
	})
	return files, nil
}

func totalSize(files []Quarantined) (n int64) {
	for _, h := range files {
		n += h.Size
	}
	return n
}
