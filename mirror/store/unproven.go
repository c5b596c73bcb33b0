package store

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"modmirror/mirror/artifact"
)

// unprovenDir is where earlier releases kept the blobs that they had copied from a peer in bulk,
// but had not yet checked against their go.sum hashes:
//
//	unproven/ab01…   the blob with the SHA-256 ab01…
//	unproven/….pack  several blobs: for each its SHA-256, its size in 64 bits, big-endian, and its bytes
//
// This release writes nothing there. Package upkeep checks the remaining files, and removes them.
const unprovenDir = "unproven"

// maxPacked is the maximum size in bytes of one blob in a .pack file.
const maxPacked = 1 << 20

// UnprovenFile is a file in which an earlier release kept blobs that it had not yet checked against
// their go.sum hashes. See [unprovenDir].
type UnprovenFile struct {
	store *Store
	name  string
	Blobs map[artifact.Ref]int64 // the offset of each blob in the file
}

// HasUnproven reports whether an earlier release left unverified blobs in [unprovenDir].
func (s *Store) HasUnproven() bool {
	entries, _ := fs.ReadDir(s.root.FS(), unprovenDir)
	return len(entries) > 0
}

// Unproven returns the files of unverified blobs that an earlier release left in [unprovenDir]. If
// some are unreadable, it returns the others and an error.
func (s *Store) Unproven() (files []UnprovenFile, err error) {
	entries, err := fs.ReadDir(s.root.FS(), unprovenDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list unproven blobs: %v: %w", err, artifact.ErrUnavailable)
	}

	for _, e := range entries {
		if !e.Type().IsRegular() {
			continue
		}
		f := UnprovenFile{
			store: s,
			name:  unprovenDir + "/" + e.Name(),
			Blobs: map[artifact.Ref]int64{},
		}
		if readErr := f.indexBlobs(e.Name()); readErr != nil {
			err = fmt.Errorf("read %s: %v: %w", f.name, readErr, artifact.ErrUnavailable)
			continue
		}
		files = append(files, f)
	}
	return files, err
}

// indexBlobs fills u.Blobs. name is the base name of the file.
func (u UnprovenFile) indexBlobs(name string) error {
	fi, err := u.store.root.Lstat(u.name)
	if err != nil {
		return err
	}
	if d, err := artifact.ParseDigest(name); err == nil {
		u.Blobs[artifact.Ref{Digest: d, Size: fi.Size()}] = 0
		return nil
	}
	return u.readPack(fi.Size())
}

// readPack indexes a .pack file, which contains several blobs, and adds their offsets to u.Blobs.
// It stops at the first malformed header.
func (u UnprovenFile) readPack(fileSize int64) error {
	f, err := u.store.root.Open(u.name)
	if err != nil {
		return err
	}
	defer f.Close()

	const digestLen = len(artifact.Digest{})
	var header [digestLen + 8]byte // the blob's digest, and its size as a uint64
	for off := int64(0); ; {
		if _, err := u.store.disk.Blob(f).ReadAt(header[:], off); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}

		off += int64(len(header))
		digest := artifact.Digest(header[:digestLen])
		size := binary.BigEndian.Uint64(header[digestLen:])
		if size > maxPacked || int64(size) > fileSize-off {
			return nil
		}
		u.Blobs[artifact.Ref{Digest: digest, Size: int64(size)}] = off
		off += int64(size)
	}
}

// Read verifies one of the file's blobs, and passes its contents to the callback. The error matches
// [artifact.ErrDamaged] for a wrong digest, and [artifact.ErrUnavailable] for a failed read.
func (u UnprovenFile) Read(ctx context.Context, r artifact.Ref, use func(io.Reader) error) error {
	f, err := u.store.root.Open(u.name)
	if err != nil {
		return fmt.Errorf("open unproven %v: %v: %w", r, err, artifact.ErrUnavailable)
	}
	defer f.Close()

	got, err := digestAll(ctx, io.NewSectionReader(u.store.disk.Blob(f), u.Blobs[r], r.Size))
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil:
		return fmt.Errorf("read unproven %v: %v: %w", r, err, artifact.ErrUnavailable)
	case got != r:
		return fmt.Errorf("unproven %v is %v: %w", r, got, artifact.ErrDamaged)
	}

	return use(io.NewSectionReader(f, u.Blobs[r], r.Size))
}

// Remove removes the file. If that leaves unproven/ empty, it removes the directory too.
func (u UnprovenFile) Remove() error {
	if err := u.store.Err(); err != nil {
		return err
	}
	if err := u.store.unlink(u.name); err != nil {
		return fmt.Errorf("remove %s: %v: %w", u.name, err, artifact.ErrUnavailable)
	}
	_ = u.store.disk.Remove(unprovenDir) // fails harmlessly if the directory is not empty
	return nil
}
