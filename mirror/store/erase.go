package store

import (
	"cmp"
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
// unproven/, where earlier releases kept unverified blobs. It returns how many of them could not be
// deleted. Blobs in the trash can still be restored, so their deletion is subject to the confirm
// callback; see [Trash.Drop].
func (s *Store) EraseStrays(ctx context.Context, mustErase EraseFilter, confirm func() bool) (left int, err error) {
	e := &erasure{store: s, mustErase: mustErase}
	e.eraseQuarantined(&s.quarantine.holdingArea)
	e.eraseQuarantined(&s.damaged.holdingArea)
	for shard := 0; shard < Shards && ctx.Err() == nil; shard++ {
		e.eraseTrash(byte(shard), confirm)
	}
	e.eraseUnproven()

	return e.left, errors.Join(e.err, ctx.Err())
}

// erasure holds the state of one call to [Store.EraseStrays], which continues after errors.
type erasure struct {
	store     *Store
	mustErase EraseFilter
	left      int   // number of files not deleted, plus directories that could not be listed
	err       error // all errors so far
}

// addFailure counts a file that was not deleted, or a directory that could not be listed. err is
// nil if the file was skipped deliberately.
func (e *erasure) addFailure(err error) {
	e.left++
	e.err = errors.Join(e.err, err)
}

func (e *erasure) eraseQuarantined(area *holdingArea) {
	digests, err := area.digests()
	if err != nil {
		e.addFailure(err)
	}

	for _, d := range digests {
		name := d.String()
		selected := e.mustErase(d, e.store.versionAt(area.file(name), startOfFile)) ||
			e.mustErase(d, e.store.quarantine.versionOf(name))
		if !selected {
			continue
		}
		if err := area.erase(name); err != nil {
			e.addFailure(err)
		}
	}
}

func (e *erasure) eraseTrash(shard byte, confirm func() bool) {
	digests, err := e.store.Trash.Digests(shard)
	if err != nil {
		e.addFailure(err)
	}

	for _, d := range digests {
		if !e.mustErase(d, e.store.versionAt(trashName(d), startOfFile)) {
			continue
		}
		if removed, err := e.store.Trash.Drop(d, confirm); !removed || err != nil {
			e.addFailure(err)
		}
	}
}

func (e *erasure) eraseUnproven() {
	files, err := e.store.Unproven()
	if err != nil {
		e.addFailure(err)
	}

	for _, f := range files {
		for ref, offset := range f.Blobs {
			if !e.mustErase(ref.Digest, e.store.versionAt(f.name, offset)) {
				continue
			}
			if len(f.Blobs) > 1 {
				// The file may hold the last copy of another blob, so keep it for now. It is
				// deleted later, when the files in unproven/ are verified.
				e.left++
				continue
			}
			if err := f.Remove(); err != nil {
				e.addFailure(err)
			}
		}
	}
}

func (area *holdingArea) erase(digest string) error {
	area.mu.Lock()
	defer area.mu.Unlock()

	if err := area.store.Err(); err != nil {
		return err
	}
	if err := area.drop(digest); err != nil {
		return fmt.Errorf("erase %s: %v: %w", area.file(digest), err, artifact.ErrUnavailable)
	}
	return nil
}

// VersionOf returns the module version named inside a stored zip, or the zero value.
func (s *Store) VersionOf(d artifact.Digest) module.Version {
	return s.versionAt(blobName(d), startOfFile)
}

// startOfFile is the offset to pass to versionAt for a file that holds a single blob.
const startOfFile = 0

// versionAt returns the module version of the zip that begins at offset in a file, or zero if there
// is no zip. It reads only the name of the first entry, which starts with "path@version/", so a
// truncated zip works too.
func (s *Store) versionAt(file string, offset int64) module.Version {
	const (
		magic      = "PK\x03\x04" // the signature of a zip entry's header
		headerSize = 30           // the entry's name follows the header
		maxName    = 2 << 10
	)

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

// versionOf returns the module version to which a quarantined download belongs.
func (area *quarantineArea) versionOf(digest string) module.Version {
	meta, _ := readMetadata[Quarantined](&area.holdingArea, digest)
	// In the files of early releases, only the first word of the reason has the version.
	inReason, _, _ := strings.Cut(meta.Reason, " ")
	path, version, _ := strings.Cut(cmp.Or(meta.Module, inReason), "@")
	return module.Version{Path: path, Version: version}
}

// Erase deletes d from the store and the trash, unless d is protected by [Store.Reserve] or confirm
// returns false; see [Trash.Add]. It needs no free space. The deletion is not fsynced and may be
// undone by a power failure, so the caller must check again after a restart.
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
