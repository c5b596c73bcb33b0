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
	reads map[artifact.Digest]*reading // verifications in progress; guarded by mu
	max   int
}

// reading is a verification in progress. Concurrent callers share its result.
type reading struct {
	file fileID
	done chan struct{} // closed when the verification has finished
	err  error         // set before done is closed
}

// fileID identifies a file, so that replacing it can usually be detected.
type fileID struct {
	node     uint64 // inode number, or 0 if the platform has none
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
		for other := range v.blobs { // evict an arbitrary entry; at worst it is verified again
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

// begin starts or joins the verification of a file. It returns nil if the file is already verified.
// If the second result is true, the caller must do the verification and then call [verified.end].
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

// verifyOnce verifies an open blob, unless this process has already done so. The first caller reads
// the file and ignores ctx, because concurrent callers need the result. Those wait for it until
// their own context is cancelled.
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
		// Use the result only if it is for the same file. If the blob was replaced, try again.
		if check.file == fileIDOf(fi) {
			return check.err
		}
	}
}

// verify checks the digest of an open blob, and records the result. It does not change the file
// offset.
func (s *Store) verify(ctx context.Context, f *os.File, r artifact.Ref) error {
	return s.verifyFrom(ctx, f, s.content(f, r.Size), r)
}

// content returns a reader for up to size+1 bytes of f. The extra byte makes verification fail if
// the file is too long.
func (s *Store) content(f *os.File, size int64) io.Reader {
	return io.NewSectionReader(s.disk.Blob(f), 0, size+1)
}

// verifyFrom is like verify, but reads the file's contents through the given reader.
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

// intact reports whether r is stored with the correct digest. If the second argument is true, it
// reads the blob even if it was verified before.
func (s *Store) intact(r artifact.Ref, again bool) bool {
	if s.isAbsent(blobName(r.Digest)) { // fast path for the usual case; open is slower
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

// CheckOf applies [artifact.CheckOf] to a stored blob. It reads the whole blob only if the first
// bytes are inconclusive. It verifies the digest before refusing a blob, so that disk corruption is
// reported as [artifact.ErrDamaged] instead. For a missing blob, the error matches
// [io/fs.ErrNotExist].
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
