package store

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// All yields every blob in digest order, with the size of its file. It yields an error for an
// unreadable directory, and continues. A file under blobs/ that is not a blob yields an error that
// matches [artifact.ErrDamaged], because only the store writes there.
func (s *Store) All() iter.Seq2[artifact.Ref, error] {
	return func(yield func(artifact.Ref, error) bool) {
		names, err := s.readDirNames(blobDir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !yield(artifact.Ref{}, listError(err)) {
			return
		}

		for _, dir := range names {
			if !isShardDir(dir) {
				if !yield(artifact.Ref{}, strayFileError(blobDir+"/"+dir, "not a directory of blobs")) {
					return
				}
			} else if !s.yieldShard(dir, yield) {
				return
			}
		}
	}
}

// isShardDir reports whether name consists of two lowercase hex digits.
func isShardDir(name string) bool {
	b, err := hex.DecodeString(name)
	return err == nil && len(b) == 1 && hex.EncodeToString(b) == name
}

// Shard is like [Store.All], but yields only the blobs whose digest begins with the byte b.
func (s *Store) Shard(b byte) iter.Seq2[artifact.Ref, error] {
	return func(yield func(artifact.Ref, error) bool) { s.yieldShard(hex.EncodeToString([]byte{b}), yield) }
}

// yieldShard yields the blobs in one directory, and reports whether to continue.
func (s *Store) yieldShard(dir string, yield func(artifact.Ref, error) bool) bool {
	names, err := s.readDirNames(blobDir + "/" + dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !yield(artifact.Ref{}, listError(err)) {
		return false
	}

	for _, name := range names {
		file := blobDir + "/" + dir + "/" + name
		d, err := artifact.ParseDigest(name)
		if err != nil || name[:2] != dir {
			if !yield(artifact.Ref{}, strayFileError(file, "not the name of a blob in this directory")) {
				return false
			}
			continue
		}

		fi, err := s.stat(d)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue // the blob was deleted after the directory was read
		case err != nil:
			err = listError(err)
		case !fi.Mode().IsRegular():
			err = strayFileError(file, fmt.Sprintf("not a regular file, but %v", fi.Mode().Type()))
		}

		ref := artifact.Ref{}
		if err == nil {
			ref = artifact.Ref{Digest: d, Size: fi.Size()}
		}
		if !yield(ref, err) {
			return false
		}
	}
	return true
}

func listError(err error) error {
	return fmt.Errorf("list blobs: %v: %w", err, artifact.ErrUnavailable)
}

func strayFileError(name, why string) error {
	return fmt.Errorf("stray %q: %s: %w", name, why, artifact.ErrDamaged)
}

// ShardDigests returns the digests of the blobs in one shard, the directory for all digests with
// the given first byte. It reads only the directory, and skips the stray files that [Store.All]
// would report.
func (s *Store) ShardDigests(shard byte) ([]artifact.Digest, error) { return s.digests(blobDir, shard) }

// Digests is like [Store.ShardDigests], but lists the trash.
func (t *Trash) Digests(shard byte) ([]artifact.Digest, error) {
	return t.store.digests(trashDir, shard)
}

func (s *Store) digests(dir string, shard byte) ([]artifact.Digest, error) {
	names, err := s.readDirNames(dir + "/" + hex.EncodeToString([]byte{shard}))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, listError(err)
	}

	all := make([]artifact.Digest, 0, len(names))
	for _, name := range names {
		if d, err := artifact.ParseDigest(name); err == nil && d[0] == shard {
			all = append(all, d)
		}
	}
	return all, nil
}

// BlobSize returns the file size of a blob, or 0 if it is not stored.
func (s *Store) BlobSize(d artifact.Digest) int64 { return s.sizeOf(blobName(d)) }

// Size returns the file size of a blob in the trash, or 0 if it is not there.
func (t *Trash) Size(d artifact.Digest) int64 { return t.store.sizeOf(trashName(d)) }

func (d *directory) sizeOf(name string) int64 {
	fi, err := d.root.Lstat(name)
	if err != nil {
		return 0
	}
	return fi.Size()
}

// OnAdd makes the store call f for each blob that it adds from now on. f must not block, and must
// not use the store.
func (s *Store) OnAdd(f func(artifact.Digest)) { s.onAdd.Store(&f) }

// DescribeZip returns the module version named inside a stored zip, with the file's size and
// modification time. The version is zero if the blob is missing or is not a zip.
func (s *Store) DescribeZip(d artifact.Digest) (mv module.Version, size int64, written time.Time) {
	fi, err := s.root.Lstat(blobName(d))
	if err != nil || !fi.Mode().IsRegular() {
		return mv, 0, written
	}
	// The strings in mv point into a large buffer, so return copies.
	mv = s.VersionOf(d)
	return module.Version{Path: strings.Clone(mv.Path), Version: strings.Clone(mv.Version)}, fi.Size(), fi.ModTime()
}
