package store

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"

	"modmirror/mirror/artifact"
)

// maxVerified bounds how many blobs are remembered as verified, at about 100 bytes each.
const maxVerified = 1 << 18

// verified remembers the blobs whose digest this process has checked. All others are checked
// before they are served. Later corruption is found by a scrub, by fsck, or by the go command.
type verified struct {
	mu    sync.Mutex
	blobs map[artifact.Digest]fileID   // guarded by mu
	reads map[artifact.Digest]*reading // guarded by mu; the checks in progress
	max   int
}

// reading is one check of a blob, whose result concurrent callers share.
type reading struct {
	file fileID
	done chan struct{} // closed at the end
	err  error         // set before done is closed
}

// fileID distinguishes a file from its replacement, as far as the file system can.
type fileID struct {
	node     uint64 // inode; 0 where there is none
	modified int64
	size     int64
}

func fileIDOf(fi fs.FileInfo) fileID {
	return fileID{node: inode(fi), modified: fi.ModTime().UnixNano(), size: fi.Size()}
}

func (v *verified) add(d artifact.Digest, id fileID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if _, ok := v.blobs[d]; !ok && len(v.blobs) >= v.max {
		for other := range v.blobs { // evict any entry; that costs only another read
			delete(v.blobs, other)
			break
		}
	}
	v.blobs[d] = id
}

func (v *verified) forget(d artifact.Digest) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.blobs, d)
}

// begin returns the check in progress, or nil if the file is verified. If mine is true, the caller
// must run the check and call end.
func (v *verified) begin(d artifact.Digest, id fileID) (check *reading, mine bool) {
	v.mu.Lock()
	defer v.mu.Unlock()

	if have, ok := v.blobs[d]; ok && have == id {
		return nil, false
	}
	if check, ok := v.reads[d]; ok {
		return check, false
	}

	check = &reading{file: id, done: make(chan struct{})}
	v.reads[d] = check
	return check, true
}

func (v *verified) end(d artifact.Digest, check *reading, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	check.err = err
	close(check.done)
	delete(v.reads, d)
}

// verifyOnce verifies f, the file of r, unless this process has done so before. The first caller
// reads the file and ignores ctx, because others need the result. They wait until their ctx ends.
func (s *Store) verifyOnce(ctx context.Context, f *os.File, r artifact.Ref) (err error) {
	fi, err := f.Stat()
	if err != nil {
		return fmt.Errorf("open %v: %v: %w", r, err, artifact.ErrUnavailable)
	}

	for {
		check, mine := s.verified.begin(r.Digest, fileIDOf(fi))
		switch {
		case check == nil:
			return nil
		case mine:
			defer func() { s.verified.end(r.Digest, check, err) }()
			return s.verify(context.Background(), f, r)
		}

		select {
		case <-check.done:
		case <-ctx.Done():
			return fmt.Errorf("open %v: %w", r, context.Cause(ctx))
		}
		if check.file == fileIDOf(fi) { // otherwise the result is about a replaced file
			return check.err
		}
	}
}

// verify checks the digest of f, the file of r, and records the result. It keeps the offset of f.
func (s *Store) verify(ctx context.Context, f *os.File, r artifact.Ref) error {
	return s.verifyFrom(ctx, f, s.content(f, r.Size), r)
}

// content returns a reader of size+1 bytes of f, so that a file that is too long fails its check.
func (s *Store) content(f *os.File, size int64) io.Reader {
	return io.NewSectionReader(s.disk.Blob(f), 0, size+1)
}

// verifyFrom is verify for bytes that are read through in.
func (s *Store) verifyFrom(ctx context.Context, f *os.File, in io.Reader, r artifact.Ref) error {
	fi, err := f.Stat()
	if err != nil {
		return fmt.Errorf("verify %v: %v: %w", r, err, artifact.ErrUnavailable)
	}

	got, err := digestAll(ctx, in)
	if ctx.Err() != nil {
		return fmt.Errorf("verify %v: %w", r, context.Cause(ctx))
	}
	if err == nil && got == r {
		s.verified.add(r.Digest, fileIDOf(fi))
		return nil
	}

	s.verified.forget(r.Digest)
	if err != nil {
		return fmt.Errorf("verify %v: %v: %w", r, err, artifact.ErrDamaged)
	}
	return fmt.Errorf("verify %v: the file is %v: %w", r, got, artifact.ErrDamaged)
}

// intact reports whether r is stored and has its digest. With again, it rereads a verified blob.
func (s *Store) intact(r artifact.Ref, again bool) bool {
	if s.isAbsent(blobName(r.Digest)) { // the usual case, for which open takes longer
		return false
	}

	f, err := s.open(r)
	if err != nil {
		return false
	}
	defer f.Close()

	if again {
		return s.verify(context.Background(), f, r) == nil
	}
	return s.verifyOnce(context.Background(), f, r) == nil
}

// Doubt makes the next Open verify the blob again. A caller uses it after a failed read.
func (s *Store) Doubt(d artifact.Digest) { s.verified.forget(d) }

// CheckOf is [artifact.CheckOf] for a stored blob. It reads the whole blob only if the first bytes
// do not settle the check. It refuses only bytes that still have their digest: corrupt bytes match
// [artifact.ErrDamaged], and a missing blob matches [io/fs.ErrNotExist].
func (s *Store) CheckOf(ctx context.Context, man artifact.Manifest, k artifact.Kind) error {
	if k != artifact.Zip {
		return artifact.CheckOf(ctx, nil, man, k)
	}

	f, err := s.open(man.Zip)
	if err != nil {
		return err
	}
	defer f.Close()

	head := make([]byte, min(artifact.HeadLen, man.Zip.Size))
	if n, err := s.disk.Blob(f).ReadAt(head, 0); err != nil && err != io.EOF {
		return fmt.Errorf("read the first bytes of %v: %v: %w", man.Zip, err, artifact.ErrDamaged)
	} else if said, err := artifact.CheckZipHead(head[:n], man); said && err == nil {
		return nil
	}

	if err := s.verify(ctx, f, man.Zip); err != nil {
		return err
	}
	return artifact.CheckOf(ctx, f, man, k)
}
