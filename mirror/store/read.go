package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

// Has reports whether r is stored, with the right size.
func (s *Store) Has(r artifact.Ref) bool {
	fi, err := s.stat(r.Digest)
	return err == nil && fi.Mode().IsRegular() && fi.Size() == r.Size
}

// Open opens r for reading. The error matches [fs.ErrNotExist] if the blob is missing, and
// [artifact.ErrDamaged] if its file has the wrong type, size or digest. The first Open of a blob in
// a process verifies the digest, and concurrent callers wait for that. A blob in the trash is
// restored first.
func (s *Store) Open(r artifact.Ref) (*os.File, error) { return s.OpenContext(context.Background(), r) }

// OpenContext is like [Store.Open], but stops waiting for another caller's verification when ctx is
// cancelled.
func (s *Store) OpenContext(ctx context.Context, r artifact.Ref) (*os.File, error) {
	f, err := s.openRestored(ctx, r)
	if err != nil {
		return nil, err
	}
	if err := s.verifyOnce(ctx, f, r); err != nil {
		_ = f.Close()
		return nil, err
	}
	return f, nil
}

// OpenUnchecked is like [Store.Open], but checks only the size. The caller must verify the digest
// as it reads.
func (s *Store) OpenUnchecked(r artifact.Ref) (*os.File, error) { return s.open(r) }

// open opens the file of r if it has the right size.
func (s *Store) open(r artifact.Ref) (*os.File, error) {
	if dir := s.shard(r.Digest).open(); dir != nil {
		f, err := openIn(dir, r.Digest.String(), r)
		if !errors.Is(err, fs.ErrNotExist) || s.isAbsent(blobName(r.Digest)) {
			return f, err
		}
		// The file exists, but the cached directory handle cannot find it. The directory may have
		// been replaced since it was opened, so retry with the full path.
	}
	return openIn(s.root, blobName(r.Digest), r)
}

// isAbsent reports whether the named file does not exist. It bypasses os.Root, which would need
// seven system calls instead of one. It may therefore follow a symbolic link out of the data
// directory, which is harmless because no file is opened.
func (s *Store) isAbsent(name string) bool {
	_, err := os.Lstat(s.pathOf(name))
	return errors.Is(err, fs.ErrNotExist)
}

// stat returns the file info of a blob. If os.Root has opened the blob's directory, that directory
// is known to be inside the store. stat then bypasses os.Root, and needs only one system call.
func (s *Store) stat(d artifact.Digest) (fs.FileInfo, error) {
	if s.shard(d).open() == nil {
		return s.root.Lstat(blobName(d))
	}
	return os.Lstat(s.pathOf(blobName(d)))
}

func (s *Store) pathOf(name string) string { return filepath.Join(s.dir, filepath.FromSlash(name)) }

// openIn opens the named file in dir, provided that it is a regular file of r.Size bytes.
func openIn(dir *os.Root, name string, r artifact.Ref) (*os.File, error) {
	// Check the file type first, because opening a named pipe would block.
	fi, err := dir.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open %v: %w", r, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open %v: %v: %w", r, err, artifact.ErrUnavailable)
	}

	if !fi.Mode().IsRegular() {
		return nil, fmt.Errorf("open %v: %v in its place: %w", r, fi.Mode().Type(), artifact.ErrDamaged)
	}
	if fi.Size() != r.Size {
		return nil, fmt.Errorf("open %v: the file has %d bytes: %w", r, fi.Size(), artifact.ErrDamaged)
	}

	f, err := dir.OpenFile(name, os.O_RDONLY|disk.NoPoll, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open %v: %w", r, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open %v: %v: %w", r, err, artifact.ErrUnavailable)
	}
	return f, nil
}

// CheckEntry checks the directory entry of r without reading the blob. The error matches
// [fs.ErrNotExist] if there is none, and [artifact.ErrDamaged] if it has the wrong type or size.
func (s *Store) CheckEntry(r artifact.Ref) error {
	fi, err := s.stat(r.Digest)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return err
	case err == nil && (!fi.Mode().IsRegular() || fi.Size() != r.Size):
		return strayFileError(blobName(r.Digest), "not a file of the right size")
	}
	return nil
}
