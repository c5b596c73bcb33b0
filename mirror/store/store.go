// Package store keeps blobs on this disk by their SHA-256. A committed blob is durable and
// complete.
//
//	blobs/sha256/ab/ab01…  the blob with the SHA-256 ab01… (64 digits); written once, never changed
//	tmp/draft-…            drafts; removed when the store is opened
//	unproven/              unchecked blobs that an earlier release has left; see [Store.Unproven]
//	trash/ab/ab01…         unreferenced blobs, before their deletion; see [Trash]
//	quarantine/            bytes that failed a check, with the reason; see [Draft.Quarantine]
//	quarantine/damaged/    blobs that were corrupted on the disk; see [Store.Condemn]
//
// A [Draft] is the only way to add a blob. A crash or power failure leaves this state:
//
//	before the rename        a file in tmp/, which the next Open removes
//	after the rename         the complete blob, or (after a power failure) nothing
//	after Commit returned    the complete blob
//
// So a file under blobs/ is never partial, and a restart repairs nothing. Bytes that change later
// match [artifact.ErrDamaged]. Every [Store.Open] checks the size. The first Open of a blob in a
// process also checks the digest, as [Store.Verify] does. Committing the right bytes again replaces
// a damaged blob.
//
// After the first failed write, fsync, rename or read-back, the store refuses writes until it is
// opened again, and [Store.Err] says why. The kernel reports a failed fsync only once, so the next
// one may succeed although the bytes are lost. Reads continue. Two conditions are temporary:
//   - A full disk fails one draft, with [artifact.ErrNoSpace].
//   - While a write takes longer than [disk.Hung], the store refuses other writes.
//
// The packages below it:
//
//	gate    verifies every artifact before it is stored; only gate and a restore write blobs
//	upkeep  pulls missing blobs, scrubs, evicts and collects garbage
//	repack  zips without compression for /uncompressed, and their cache
//	bucket  an object store and the names of its objects; bucket/s3 is the S3 client
package store

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/task"
)

// Store holds the blobs of one data directory. It is safe for concurrent use by one process, so
// the caller must hold the lock of the data directory. The caller also limits the number of open
// drafts, each of which may use disk space up to its limit.
type Store struct {
	directory
	Trash Trash

	// renaming makes it atomic to check that a blob is missing and then rename a file into its
	// place.
	renaming disk.Mutex
	shards   [Shards]shard
	verified verified
	reserved reservations
	flushes  task.Semaphore // limits the fsyncs that [Draft.Flush] starts

	quarantine quarantineShelf
	damaged    damagedShelf
}

const (
	blobDir       = "blobs/sha256"
	tmpDir        = "tmp"
	quarantineDir = "quarantine"
	draftPrefix   = tmpDir + "/draft-"
)

// Open opens the store in the data directory dir, and creates it if needed. It removes the drafts
// of an earlier process, so the caller must hold the directory's lock.
func Open(dir string) (*Store, error) {
	return OpenOn(dir, disk.New)
}

// OpenOn is like [Open], but performs all writes through the [disk.Disk] that the callback returns.
// Tests use it to inject faults.
func OpenOn(dir string, on func(root *os.Root) disk.Disk) (*Store, error) {
	dir, err := filepath.Abs(dir) // paths must survive a change of the working directory
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}
	if err := disk.MakeDir(dir, disk.SyncDir); err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}

	s := newStore(dir, root, on(root))
	if err := s.prepare(); err != nil {
		root.Close()
		return nil, fmt.Errorf("open store %s: %w", dir, err)
	}
	return s, nil
}

// OpenReadOnly opens the store in the existing directory dir, and never writes to it. Create and
// Remove fail with [artifact.ErrUnavailable]. It works on a file system that is mounted read-only.
func OpenReadOnly(dir string) (*Store, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}

	s := newStore(dir, root, disk.New(root))
	_ = s.latched.Fail(fmt.Errorf("the store %s is %w: %w", dir, errReadOnly, artifact.ErrUnavailable))
	return s, nil
}

func newStore(dir string, root *os.Root, d disk.Disk) *Store {
	s := &Store{directory: directory{dir: dir, root: root, latched: disk.NewLatch(disk.HungLimit())}}
	s.disk = s.latched.On(d)
	s.reserved.of = map[artifact.Digest]*reservation{}
	s.flushes = make(task.Semaphore, maxSyncs)
	s.verified = verified{blobs: map[artifact.Digest]fileID{}, reads: map[artifact.Digest]*reading{}, max: maxVerified}

	s.quarantine.shelf = shelf{s: s, dir: quarantineDir, maxFiles: QuarantineFiles, maxBytes: QuarantineBytes}
	s.damaged.shelf = shelf{s: s, dir: damagedDir, maxFiles: DamagedFiles, maxBytes: DamagedBytes}
	s.Trash.s = s

	for i := range s.shards {
		s.shards[i].parent = &s.directory
		s.shards[i].name = shardName(byte(i))
	}
	return s
}

// prepare creates the directories. It also fsyncs existing ones, because the process that created
// them may have crashed before its fsync.
func (s *Store) prepare() error {
	for _, name := range []string{blobDir, tmpDir, quarantineDir} {
		if err := s.root.MkdirAll(name, disk.DirPerm); err != nil {
			return err
		}
	}

	names, err := s.names(blobDir)
	if err != nil {
		return err
	}
	for _, name := range []string{blobDir, path.Dir(blobDir), "."} {
		if err := s.disk.SyncDir(name); err != nil {
			return err
		}
	}
	for _, name := range names {
		if b, err := hex.DecodeString(name); err == nil && len(b) == 1 {
			s.shards[b[0]].made = true
		}
	}

	// Clean up the empty directory that earlier releases leave behind. If it still contains files,
	// the removal fails harmlessly.
	_ = s.disk.Remove(unprovenDir)
	return s.Sweep()
}

// Sweep deletes all temporary files, and any orphaned .json files in the quarantine. It must not be
// called while a draft is open. [Open] calls it automatically.
func (s *Store) Sweep() error {
	if err := s.Err(); err != nil {
		return err
	}

	names, err := s.names(tmpDir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if file := tmpDir + "/" + name; strings.HasPrefix(file, draftPrefix) {
			if err := s.unlink(file); err != nil {
				return err
			}
		}
	}

	return errors.Join(s.quarantine.sweep(), s.damaged.sweep())
}

// Close closes the store. Drafts that are still open can be discarded, not committed.
func (s *Store) Close() error {
	err := s.root.Close()
	for i := range s.shards {
		if dir := s.shards[i].root.Load(); dir != nil {
			err = errors.Join(err, dir.Close())
		}
	}
	return err
}

// errReadOnly is the reason why a store from OpenReadOnly refuses writes. It is not a fault.
var errReadOnly = errors.New("open for reading only")

// Create starts a draft of at most limit bytes.
func (s *Store) Create(limit int64) (*Draft, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	name, f, err := s.create()
	if err != nil {
		return nil, err
	}
	return &Draft{s: s, name: name, f: f, hash: sha256.New(), limit: limit}, nil
}

// Hold is like [Store.Create], for data that is probably small or will not become a blob. Up to
// [artifact.MaxInline] bytes are kept in memory until Commit or Quarantine. For a go.mod, creating
// a temporary file would cost more than all other work before it is published.
func (s *Store) Hold(limit int64) (*Draft, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	return &Draft{s: s, f: &memory{}, hash: sha256.New(), limit: limit}, nil
}

// create makes the file of a draft.
func (s *Store) create() (name string, f disk.File, err error) {
	name = draftPrefix + strings.ToLower(rand.Text())
	f, err = s.disk.Create(name)
	// EROFS counts as a disk fault, because the kernel remounts a faulty disk read-only.
	if errors.Is(err, syscall.EROFS) || disk.IsFull(err) {
		return "", nil, s.writeError("create a draft", err)
	}
	if fault := s.Err(); err != nil && fault != nil {
		return "", nil, fault
	}
	if err != nil {
		// Other errors, such as "too many open files", lose no data, so the store stays writable.
		return "", nil, fmt.Errorf("create a draft: %v: %w", err, artifact.ErrUnavailable)
	}

	fault.Point(fault.DraftCreated)
	return name, f, nil
}

func blobName(d artifact.Digest) string {
	h := d.String()
	return blobDir + "/" + h[:2] + "/" + h
}

// Has reports whether r is stored, with the right size.
func (s *Store) Has(r artifact.Ref) bool {
	fi, err := s.stat(r.Digest)
	return err == nil && fi.Mode().IsRegular() && fi.Size() == r.Size
}

// Open opens r for reading. The error matches [fs.ErrNotExist] if the blob is missing, and
// [artifact.ErrDamaged] if its file is wrong. The first Open of a blob in a process verifies the
// digest, and concurrent callers wait for that. A blob in the trash is restored first.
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
		// The directory may have been replaced since it was opened.
	}
	return openIn(s.root, blobName(r.Digest), r)
}

// isAbsent reports whether there is no file with this name. It needs one system call, where an
// os.Root needs seven. It opens nothing, so a symbolic link out of the directory is harmless.
func (s *Store) isAbsent(name string) bool {
	_, err := os.Lstat(s.pathOf(name))
	return errors.Is(err, fs.ErrNotExist)
}

// stat returns the file info of a blob. Once the shard directory is known to be inside the store,
// it bypasses os.Root and needs only one system call.
func (s *Store) stat(d artifact.Digest) (fs.FileInfo, error) {
	if s.shard(d).open() == nil {
		return s.root.Lstat(blobName(d))
	}
	return os.Lstat(s.pathOf(blobName(d)))
}

func (s *Store) pathOf(name string) string { return filepath.Join(s.dir, filepath.FromSlash(name)) }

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

// Verify checks the digest of r. The error matches [artifact.ErrDamaged] for wrong or unreadable
// bytes, and [fs.ErrNotExist] for a missing blob.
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
// Open. The piece argument limits the size of each read, and pace is called after each one.
func (s *Store) Rehash(ctx context.Context, r artifact.Ref, piece int,
	pace func(ctx context.Context, n int) error) error {
	f, err := s.open(r)
	if err != nil {
		return err
	}
	defer f.Close()

	forgetPages(f)
	in := s.content(f, r.Size)
	slow := readerFunc(func(p []byte) (int, error) {
		n, err := in.Read(p)
		if n > 0 {
			if perr := pace(ctx, n); perr != nil {
				return n, perr
			}
		}
		return n, err
	})

	return s.verifyFrom(ctx, f, bufio.NewReaderSize(slow, int(min(int64(piece), r.Size+1))), r)
}

// CheckEntry checks the directory entry of r without reading the blob. The error matches
// [fs.ErrNotExist] if there is none, and [artifact.ErrDamaged] if it has the wrong type or size.
func (s *Store) CheckEntry(r artifact.Ref) error {
	fi, err := s.stat(r.Digest)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return err
	case err == nil && (!fi.Mode().IsRegular() || fi.Size() != r.Size):
		return stray(blobName(r.Digest), "not a file of the right size")
	}
	return nil
}

// digestAll returns the Ref of the remaining bytes of r.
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

// Remove removes the blob d if it exists, damaged or not. Open files stay readable.
func (s *Store) Remove(d artifact.Digest) error {
	if err := s.Err(); err != nil {
		return err
	}

	s.verified.forget(d)
	name := blobName(d)
	if err := s.disk.Remove(name); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if fault := s.Err(); err != nil && fault != nil {
		return fault
	} else if err != nil {
		return fmt.Errorf("remove sha256:%s: %v: %w", d, err, artifact.ErrUnavailable)
	}

	if err := s.disk.SyncDir(path.Dir(name)); err != nil {
		return s.Fault("fsync the directory of a removed blob", err)
	}
	return nil
}
