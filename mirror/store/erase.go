package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// EraseFilter reports whether a file must be erased. It receives the digest from the file's name,
// and the module version to which the file appears to belong, or zero if that is unknown.
type EraseFilter func(d artifact.Digest, mv module.Version) bool

// EraseStrays deletes the files that mustErase selects from the quarantine, the trash and
// unproven/. It returns how many of them could not be deleted. Blobs in the trash can still be
// restored, so their deletion is subject to the confirm callback; see [Trash.Drop].
func (s *Store) EraseStrays(ctx context.Context, mustErase EraseFilter, confirm func() bool) (left int, err error) {
	count := func(gone bool, failed error) {
		if !gone || failed != nil {
			left++
			err = errors.Join(err, failed)
		}
	}

	for _, q := range []*shelf{&s.quarantine.shelf, &s.damaged.shelf} {
		digests, failed := q.digests()
		if failed != nil {
			count(false, failed)
		}
		for _, d := range digests {
			name := d.String()
			if mustErase(d, s.versionAt(q.file(name), 0)) || mustErase(d, s.quarantine.versionOf(name)) {
				count(true, q.erase(name))
			}
		}
	}

	for shard := 0; shard < Shards && ctx.Err() == nil; shard++ {
		digests, failed := s.Trash.Digests(byte(shard))
		if failed != nil {
			count(false, failed)
		}
		for _, d := range digests {
			if mustErase(d, s.versionAt(trashName(d), 0)) {
				count(s.Trash.Drop(d, confirm))
			}
		}
	}

	files, failed := s.Unproven()
	if failed != nil {
		count(false, failed)
	}
	for _, f := range files {
		for ref, offset := range f.Blobs {
			switch {
			case !mustErase(ref.Digest, s.versionAt(f.name, offset)):
			case len(f.Blobs) > 1:
				// This file contains several blobs, and may hold the last copy of one of the others. It
				// is deleted later, when the files in unproven/ are verified.
				left++
			default:
				count(true, f.Remove())
			}
		}
	}

	return left, errors.Join(err, ctx.Err())
}

func (q *shelf) erase(digest string) error {
	q.mu.Lock()
	defer q.mu.Unlock()

	if err := q.s.Err(); err != nil {
		return err
	}
	if err := q.drop(digest); err != nil {
		return fmt.Errorf("erase %s: %v: %w", q.file(digest), err, artifact.ErrUnavailable)
	}
	return nil
}

// VersionOf returns the module version named inside a stored zip, or the zero value.
func (s *Store) VersionOf(d artifact.Digest) module.Version { return s.versionAt(blobName(d), 0) }

// versionAt returns the version of the zip that begins at offset in a file, or zero for other
// bytes. It reads only the name of the first entry, so a truncated zip works too.
func (s *Store) versionAt(file string, offset int64) module.Version {
	const magic, headerSize, maxName = "PK\x03\x04", 30, 2 << 10
	f, err := s.root.Open(file)
	if err != nil {
		return module.Version{}
	}
	defer f.Close()

	b, _ := io.ReadAll(io.NewSectionReader(f, offset, headerSize+maxName)) // a partial read may be enough
	if len(b) < headerSize || !strings.HasPrefix(string(b), magic) {
		return module.Version{}
	}

	path, rest, _ := strings.Cut(string(b[headerSize:]), "@")
	version, _, _ := strings.Cut(rest, "/")
	return module.Version{Path: path, Version: version}
}

// versionOf returns the module version to which a quarantined download belongs. It parses the
// recorded reason, which package gate always starts with "path@version".
func (q *quarantineShelf) versionOf(digest string) module.Version {
	about, _ := readDescription[Quarantined](&q.shelf, digest)
	first, _, _ := strings.Cut(about.Reason, " ")
	path, version, _ := strings.Cut(first, "@")
	return module.Version{Path: path, Version: version}
}

// Erase deletes d from the store and the trash, under the conditions of [Trash.Add]. It needs no
// free space. A power failure can undo it, so the caller must check again after a restart.
func (s *Store) Erase(d artifact.Digest, confirm func() bool) error {
	done, ok, err := s.beginRemoval(d)
	if !ok {
		return err
	}
	defer done()
	if !confirm() {
		return nil
	}

	s.verified.forget(d)
	if err := s.unlink(blobName(d), trashName(d)); err != nil {
		return fmt.Errorf("erase sha256:%s: %v: %w", d, err, artifact.ErrUnavailable)
	}
	return nil
}
