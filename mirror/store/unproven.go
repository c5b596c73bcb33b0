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

// Earlier releases kept blobs from a bulk pull here, until they had checked their go.sum hashes:
//
//	unproven/ab01…   the blob with the SHA-256 ab01…
//	unproven/….pack  several blobs: for each its SHA-256, its size in 64 bits, big-endian, and its bytes
//
// This release writes nothing there. The caller checks the remaining files, and removes them.
const unprovenDir = "unproven"

// maxPacked is the maximum size in bytes of one blob in a .pack file.
const maxPacked = 1 << 20

// UnprovenFile is a file in unproven/.
type UnprovenFile struct {
	s     *Store
	name  string
	Blobs map[artifact.Ref]int64 // the offset of each blob in the file
}

// HasUnproven reports whether there are files in unproven/.
func (s *Store) HasUnproven() bool {
	entries, _ := fs.ReadDir(s.root.FS(), unprovenDir)
	return len(entries) > 0
}

// Unproven returns the files in unproven/. If some are unreadable, it returns the others and an
// error.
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
		f := UnprovenFile{s, unprovenDir + "/" + e.Name(), map[artifact.Ref]int64{}}
		if ferr := f.find(e.Name()); ferr != nil {
			err = fmt.Errorf("read %s: %v: %w", f.name, ferr, artifact.ErrUnavailable)
			continue
		}
		files = append(files, f)
	}
	return files, err
}

// find fills u.Blobs. name is the base name of the file.
func (u UnprovenFile) find(name string) error {
	fi, err := u.s.root.Lstat(u.name)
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
// The argument is the file's size. It stops at the first malformed header.
func (u UnprovenFile) readPack(end int64) error {
	f, err := u.s.root.Open(u.name)
	if err != nil {
		return err
	}
	defer f.Close()

	var head [len(artifact.Digest{}) + 8]byte
	for off := int64(0); ; {
		if _, err := u.s.disk.Blob(f).ReadAt(head[:], off); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}

		off += int64(len(head))
		size := binary.BigEndian.Uint64(head[len(artifact.Digest{}):])
		if size > maxPacked || int64(size) > end-off {
			return nil
		}
		u.Blobs[artifact.Ref{Digest: artifact.Digest(head[:len(artifact.Digest{})]), Size: int64(size)}] = off
		off += int64(size)
	}
}

// Read verifies one of the file's blobs, and passes its contents to the callback. The error matches
// [artifact.ErrDamaged] for a wrong digest, and [artifact.ErrUnavailable] for a failed read.
func (u UnprovenFile) Read(ctx context.Context, r artifact.Ref, use func(io.Reader) error) error {
	f, err := u.s.root.Open(u.name)
	if err != nil {
		return fmt.Errorf("open unproven %v: %v: %w", r, err, artifact.ErrUnavailable)
	}
	defer f.Close()

	got, err := digestAll(ctx, io.NewSectionReader(u.s.disk.Blob(f), u.Blobs[r], r.Size))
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

// Remove removes the file. After the last file, it removes the directory too.
func (u UnprovenFile) Remove() error {
	if err := u.s.Err(); err != nil {
		return err
	}
	if err := u.s.unlink(u.name); err != nil {
		return fmt.Errorf("remove %s: %v: %w", u.name, err, artifact.ErrUnavailable)
	}
	_ = u.s.disk.Remove(unprovenDir) // fails harmlessly if the directory is not empty
	return nil
}
