package store

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// Verify reads the blob that r refers to, and checks its digest. The error matches
// [artifact.ErrDamaged] for wrong or unreadable bytes, and [fs.ErrNotExist] for a missing blob.
func (s *Store) Verify(ctx context.Context, r artifact.Ref) error {
	f, err := s.open(r)
	if errors.Is(err, fs.ErrNotExist) && s.Trash.Size(r.Digest) == r.Size {
		return fmt.Errorf("%w; it is in the trash, and a running mirror restores it", err)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	return s.verify(ctx, f, r)
}

// Rehash is like [Store.Verify], but bypasses the page cache where possible, and does not block
// Open. It reads at most chunkSize bytes at a time, and calls pace after each read.
func (s *Store) Rehash(ctx context.Context, r artifact.Ref, chunkSize int,
	pace func(ctx context.Context, n int) error) error {
	f, err := s.open(r)
	if err != nil {
		return err
	}
	defer f.Close()

	dropPageCache(f)
	in := s.blobReader(f, r.Size)
	paced := readerFunc(func(p []byte) (int, error) {
		n, err := in.Read(p)
		if n > 0 {
			if paceErr := pace(ctx, n); paceErr != nil {
				return n, paceErr
			}
		}
		return n, err
	})

	bufSize := int(min(int64(chunkSize), r.Size+1))
	return s.verifyFrom(ctx, f, bufio.NewReaderSize(paced, bufSize), r)
}

// digestAll reads r until EOF, and returns the digest and size of the data.
func digestAll(ctx context.Context, r io.Reader) (artifact.Ref, error) {
	h := sha256.New()
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)

	n, err := io.CopyBuffer(h, readerFunc(func(p []byte) (int, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		return r.Read(p)
	}), buf[:])
	return artifact.Ref{Digest: artifact.Digest(h.Sum(nil)), Size: n}, err
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// verifyOnce verifies an open blob, unless this process has already done so. The first caller reads
// the whole file even if its ctx is cancelled, because concurrent callers share the result. Each of
// the other callers waits until the result is ready or its own ctx is cancelled.
func (s *Store) verifyOnce(ctx context.Context, f *os.File, r artifact.Ref) (err error) {
	fi, err := f.Stat()
	if err != nil {
		return fmt.Errorf("open %v: %v: %w", r, err, artifact.ErrUnavailable)
	}

	for {
		check, started := s.verified.begin(r.Digest, fileIDOf(fi))
		switch {
		case check == nil:
			return nil
		case started:
			defer func() { s.verified.end(r.Digest, check, err) }()
			return s.verify(context.Background(), f, r)
		}

		if !task.Await(ctx, check.done) {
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
	return s.verifyFrom(ctx, f, s.blobReader(f, r.Size), r)
}

// blobReader returns a reader for up to size+1 bytes of f. The extra byte makes verification fail
// if the file is too long.
func (s *Store) blobReader(f *os.File, size int64) io.Reader {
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

// isIntact reports whether r is stored with the correct digest. Pass [Store.verify] to read the
// blob unconditionally, or [Store.verifyOnce] to trust an earlier verification.
func (s *Store) isIntact(r artifact.Ref, verify func(context.Context, *os.File, artifact.Ref) error) bool {
	if s.isAbsent(blobName(r.Digest)) { // fast path for the usual case; open is slower
		return false
	}

	f, err := s.open(r)
	if err != nil {
		return false
	}
	defer f.Close()

	return verify(context.Background(), f, r) == nil
}

// ForgetVerified makes the next Open verify the blob again. Call it after a failed read.
func (s *Store) ForgetVerified(d artifact.Digest) { s.verified.forget(d) }

// CheckOf checks that a stored blob belongs to the manifest's version; see [artifact.CheckOf]. It
// reads the whole blob only if the first bytes do not confirm the version. It verifies the digest
// before refusing a blob, so that disk corruption is reported as [artifact.ErrDamaged] instead. For
// a missing blob, the error matches [io/fs.ErrNotExist].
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
	n, err := s.disk.Blob(f).ReadAt(head, 0)
	if err != nil && err != io.EOF {
		return fmt.Errorf("read the first bytes of %v: %v: %w", man.Zip, err, artifact.ErrDamaged)
	}
	if conclusive, err := artifact.CheckZipHead(head[:n], man); conclusive && err == nil {
		return nil
	}

	if err := s.verify(ctx, f, man.Zip); err != nil {
		return err
	}
	return artifact.CheckOf(ctx, f, man, k)
}
