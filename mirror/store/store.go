// Package store stores blobs on the local disk, addressed by their SHA-256. A committed blob is
// durable and complete.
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
// So a file under blobs/ is never partial, and a restart has nothing to repair. If a file is
// corrupted later, errors about it match [artifact.ErrDamaged]. Every [Store.Open] checks the size.
// The first Open of a blob in a process also checks the digest, as [Store.Verify] does. Committing
// the right bytes again replaces a damaged blob.
//
// After the first failed write, fsync, rename or read-back, the store refuses writes until it is
// opened again, and [Store.Err] says why. The kernel reports a failed fsync only once, so the next
// one may succeed although the bytes are lost. Reads continue. Two conditions are temporary:
//   - A full disk fails one draft, with [artifact.ErrNoSpace].
//   - While a write takes longer than [disk.Hung], the store refuses other writes.
//
// Its subpackages are:
//
//	gate    verifies every artifact before it is stored; only gate and a restore write blobs
//	upkeep  pulls missing blobs, scrubs, evicts and collects garbage
//	repack  zips without compression for /uncompressed, and their cache
//	bucket  an object store and the names of its objects; bucket/rest is its client
package store

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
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

// Store holds the blobs of one data directory. It is safe for concurrent use, but only within one
// process. The caller must lock the data directory to keep other processes out. The caller also
// limits the number of open drafts, each of which may use disk space up to its limit.
type Store struct {
	directory
	Trash Trash

	// renameMu is held from the check of a blob's file until the rename that depends on the check,
	// so that no other goroutine installs or quarantines the blob in between.
	renameMu     disk.Mutex
	shards       [Shards]shard
	verified     verifiedCache
	reservations reservations
	flushes      task.Semaphore // limits the fsyncs that [Draft.Flush] starts

	quarantine quarantineArea
	damaged    damagedArea
}

const (
	blobDir       = "blobs/sha256"
	tmpDir        = "tmp"
	quarantineDir = "quarantine"
	draftPrefix   = tmpDir + "/draft-"
)

// Open opens the store in the data directory dir, and creates it if needed. It removes any drafts
// left by an earlier process, so the caller must hold the directory's lock.
func Open(dir string) (*Store, error) {
	return OpenOn(dir, disk.New)
}

// OpenOn is like [Open], but performs all writes through the [disk.Disk] that the callback returns.
// Tests use it to inject faults.
func OpenOn(dir string, newDisk func(root *os.Root) disk.Disk) (*Store, error) {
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

	s := newStore(dir, root, newDisk(root))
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
	_ = s.latch.Fail(fmt.Errorf("the store %s is open for reading only: %w", dir, artifact.ErrUnavailable))
	return s, nil
}

func newStore(dir string, root *os.Root, d disk.Disk) *Store {
	s := &Store{directory: directory{dir: dir, root: root, latch: disk.NewLatch(disk.HungLimit())}}
	s.disk = s.latch.Wrap(d)
	s.reservations.byDigest = map[artifact.Digest]*reservation{}
	s.flushes = make(task.Semaphore, maxSyncs)
	s.verified = verifiedCache{
		blobs:   map[artifact.Digest]fileID{},
		running: map[artifact.Digest]*verification{},
		max:     maxVerified,
	}

	s.quarantine.holdingArea = holdingArea{
		store:    s,
		dir:      quarantineDir,
		maxFiles: QuarantineFiles,
		maxBytes: QuarantineBytes,
	}
	s.damaged.holdingArea = holdingArea{
		store:    s,
		dir:      damagedDir,
		maxFiles: DamagedFiles,
		maxBytes: DamagedBytes,
	}
	s.Trash.store = s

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

	names, err := s.readDirNames(blobDir)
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
			s.shards[b[0]].created = true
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

	names, err := s.readDirNames(tmpDir)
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

// Close closes the store. Drafts that are still open can be discarded, but no longer committed.
func (s *Store) Close() error {
	err := s.root.Close()
	for i := range s.shards {
		if dir := s.shards[i].root.Load(); dir != nil {
			err = errors.Join(err, dir.Close())
		}
	}
	return err
}

// Create returns a new [Draft]: a temporary file of at most limit bytes, which becomes a blob if it
// is committed.
func (s *Store) Create(limit int64) (*Draft, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	name, f, err := s.createTempFile()
	if err != nil {
		return nil, err
	}

	fault.Point(fault.DraftCreated)
	return &Draft{store: s, name: name, f: f, hash: sha256.New(), limit: limit}, nil
}

// Hold is like [Store.Create], but keeps the draft in memory until [Draft.Commit] or
// [Draft.Quarantine] is called, or until it exceeds [artifact.MaxInline] bytes. Use it for data
// that is probably small or will not be stored as a blob, such as a go.mod. Creating a temporary
// file for a go.mod would take longer than all the other steps before its publication.
func (s *Store) Hold(limit int64) (*Draft, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	return &Draft{store: s, f: &memoryFile{}, hash: sha256.New(), limit: limit}, nil
}

// createTempFile creates a randomly named file in tmp/ for a draft.
func (s *Store) createTempFile() (name string, f disk.File, err error) {
	name = draftPrefix + strings.ToLower(rand.Text())
	f, err = s.disk.Create(name)
	// After a disk fault, ext4 becomes read-only, and XFS shuts down and returns EIO.
	if errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EIO) || disk.IsFull(err) {
		return "", nil, s.writeError("create a draft", err)
	}
	if storeErr := s.Err(); err != nil && storeErr != nil {
		return "", nil, storeErr
	}
	if err != nil {
		// Other errors, such as "too many open files", lose no data, so the store stays writable.
		return "", nil, fmt.Errorf("create a draft: %v: %w", err, artifact.ErrUnavailable)
	}
	return name, f, nil
}

// Probe creates, fsyncs and removes a file. If the disk has failed or hangs, [Store.Err] then says so,
// although no blob has arrived.
func (s *Store) Probe() {
	if s.Err() != nil {
		return
	}
	name, f, err := s.createTempFile()
	if err != nil {
		return
	}

	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		_ = s.writeError("fsync a test file", err)
	}
	_ = s.disk.Remove(name) // on failure, the next Open removes it
}

func blobName(d artifact.Digest) string {
	h := d.String()
	return blobDir + "/" + h[:2] + "/" + h
}

// Remove removes the blob d if it exists, damaged or not. Open files stay readable.
func (s *Store) Remove(d artifact.Digest) error {
	if err := s.Err(); err != nil {
		return err
	}

	s.verified.forget(d)
	name := blobName(d)
	err := s.disk.Remove(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if storeErr := s.Err(); err != nil && storeErr != nil {
		return storeErr
	}
	if err != nil {
		return fmt.Errorf("remove sha256:%s: %v: %w", d, err, artifact.ErrUnavailable)
	}

	if err := s.disk.SyncDir(path.Dir(name)); err != nil {
		return s.Fault("fsync the directory of a removed blob", err)
	}
	return nil
}
