package store

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
)

// Limits of the quarantine. The oldest files are deleted first.
const (
	QuarantineFiles = 64
	QuarantineBytes = 1 << 30
)

// LimitQuarantine lowers two size limits to the given value: the one for rejected downloads, and
// the one for damaged blobs. Call it before the store is used.
func (s *Store) LimitQuarantine(bytes int64) {
	s.quarantine.maxBytes = min(bytes, QuarantineBytes)
	s.damaged.maxBytes = min(bytes, DamagedBytes)
}

// Quarantined describes a file in the quarantine. It is stored next to it, in <digest>.json.
type Quarantined struct {
	Time   time.Time `json:"time"` // the time of the first failed check
	Reason string    `json:"reason"`
	Digest string    `json:"digest"` // the digest of the bytes; also the name of their file
	Size   int64     `json:"size"`
}

// maxReason bounds the reason that is kept, in bytes.
const maxReason = 4 << 10

// Quarantine closes the draft and keeps its data together with the reason, so that an operator can
// see what an upstream sent. The data is never served. Identical data is kept only once, with the
// first reason. A draft that exceeded its limit is kept truncated. The description is written
// first, so that every file has one even after a crash.
func (d *Draft) Quarantine(reason string) error {
	defer d.Discard()
	if d.f == nil {
		return d.closed("quarantine")
	}
	if err := d.s.Err(); err != nil {
		return err
	}

	if err := d.spill(); err != nil {
		return err
	}
	// Do the slow fsync before the quarantine is locked.
	if err := d.sync(); err != nil {
		return err
	}
	return d.s.quarantine.add(d, reason)
}

// Quarantined returns the descriptions of the quarantined files, oldest first.
func (s *Store) Quarantined() ([]Quarantined, error) {
	s.quarantine.mu.Lock()
	defer s.quarantine.mu.Unlock()
	return s.quarantine.list()
}

// quarantineShelf manages the quarantine/ directory.
type quarantineShelf struct{ shelf }

// add moves a draft's file into the quarantine, unless an identical file is already there.
func (q *quarantineShelf) add(d *Draft, reason string) error {
	ref := d.Ref()
	q.mu.Lock()
	defer q.mu.Unlock()
	if ref.Size > q.maxBytes {
		return fmt.Errorf("quarantine %v: more than the limit of %d bytes: %w", ref, q.maxBytes, artifact.ErrUnavailable)
	}

	held, err := q.list()
	if err != nil {
		return fmt.Errorf("list quarantine: %v: %w", err, artifact.ErrUnavailable)
	}
	about := Quarantined{Time: time.Now().UTC(), Reason: artifact.Clip(reason, maxReason),
		Digest: ref.Digest.String(), Size: ref.Size}
	if slices.ContainsFunc(held, func(h Quarantined) bool { return h.Digest == about.Digest }) {
		return nil
	}

	size := total(held)
	for len(held) > 0 && (len(held) >= q.maxFiles || size+ref.Size > q.maxBytes) {
		if err := q.drop(held[0].Digest); err != nil {
			return fmt.Errorf("remove an old file from the quarantine: %v: %w", err, artifact.ErrUnavailable)
		}
		size -= held[0].Size
		held = held[1:]
	}

	if err := q.describe(about.Digest, about); err != nil {
		return err
	}
	if err := q.s.disk.Rename(d.name, q.file(about.Digest)); err != nil {
		return q.s.writeError("rename a draft", err)
	}
	d.name = ""
	if err := q.s.disk.SyncDir(quarantineDir); err != nil {
		return q.s.writeError("fsync the quarantine", err)
	}
	return nil
}

// list returns the metadata of the quarantined files, oldest first. Files with malformed metadata
// sort first.
func (q *quarantineShelf) list() ([]Quarantined, error) {
	digests, err := q.digests()
	if err != nil {
		return nil, err
	}

	var held []Quarantined
	for _, d := range digests {
		fi, err := q.s.root.Lstat(q.file(d.String()))
		if err != nil {
			return nil, err
		}
		about, _ := readDescription[Quarantined](&q.shelf, d.String())
		about.Digest, about.Size = d.String(), fi.Size()
		held = append(held, about)
	}

	slices.SortStableFunc(held, func(a, b Quarantined) int {
		return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.Digest, b.Digest))
	})
	return held, nil
}

func total(held []Quarantined) (n int64) {
	for _, h := range held {
		n += h.Size
	}
	return n
}
