package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"io/fs"
	"slices"
	"sync"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/fairshare"
)

// Draft is a blob that is being written: a temporary file (an [artifact.ZipFile]), or a buffer in
// memory ([Store.Hold]). It hashes its bytes and enforces a size limit. It is not safe for
// concurrent use, except for ReadAt calls after the last write. Every draft must be closed with
// Commit, Quarantine or Discard:
//
//	d, err := store.Create(artifact.MaxZip)
//	if err != nil {
//		return err
//	}
//	defer d.Discard()
//	if _, err := io.Copy(d, body); err != nil {
//		return err
//	}
//	// check d.Ref, and the bytes through d.ReadAt
//	ref, err := d.Commit()
type Draft struct {
	// Claim is the disk space that is reserved for the draft, which releases it. It may be nil.
	Claim *disk.Claim

	store *Store
	name  string // the name of the temporary file; "" if there is none to remove
	// f holds the data, either in memory or in a temporary file. It is nil once the draft is
	// closed.
	f     disk.File
	hash  hash.Hash
	crc   uint32 // for readBack
	size  int64
	limit int64
	// err is the first write error. Once it is set, the draft is incomplete and must not be
	// committed.
	err   error
	flush chan error // result of the fsync that Flush began; nil if none is pending
}

// Write appends p. After one failure, all later writes fail. The error matches
// [artifact.ErrVerification] if the draft would exceed its size limit, and
// [artifact.ErrUnavailable] for a full or faulty disk.
func (d *Draft) Write(p []byte) (int, error) {
	if d.f == nil {
		return 0, d.closedError("write")
	}
	if d.err != nil {
		return 0, d.err
	}
	if int64(len(p)) > d.limit-d.size {
		d.err = fmt.Errorf("more than the limit of %d bytes: %w", d.limit, artifact.ErrVerification)
		return 0, d.err
	}

	d.err = d.Claim.Use(int64(len(p)))
	if d.err != nil {
		return 0, d.err
	}

	if d.size+int64(len(p)) > artifact.MaxInline {
		d.err = d.spill()
		if d.err != nil {
			return 0, d.err
		}
	}
	// Finish any background fsync. It does not cover p, so Commit must not rely on it.
	d.err = d.awaitFlush()
	if d.err != nil {
		return 0, d.err
	}

	n, err := d.f.Write(p)
	d.hash.Write(p[:n])
	d.crc = crc32.Update(d.crc, castagnoli, p[:n])
	d.size += int64(n)
	if err == nil && n < len(p) {
		err = io.ErrShortWrite
	}
	if err != nil {
		d.err = d.store.writeError(fmt.Sprintf("need up to %d bytes, wrote %d", d.limit, d.size), err)
		return n, d.err
	}
	return n, nil
}

// ReadFrom appends all of r. It coalesces small reads, such as TLS records, to save system calls.
func (d *Draft) ReadFrom(r io.Reader) (int64, error) {
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)

	start := d.size
	for {
		var err error
		filled := 0
		for err == nil && filled < len(buf) && int64(filled) <= d.limit-d.size {
			var n int
			n, err = r.Read(buf[filled:])
			filled += n
		}

		if _, writeErr := d.Write(buf[:filled]); writeErr != nil || err == io.EOF {
			return d.size - start, writeErr
		}
		if err != nil {
			return d.size - start, err
		}
	}
}

// buffer holds the data for one read or write system call.
type buffer [128 << 10]byte

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// memoryFile is a [disk.File] in memory.
type memoryFile struct{ b []byte }

func (m *memoryFile) Write(p []byte) (int, error) {
	m.b = append(m.b, p...)
	return len(p), nil
}

func (m *memoryFile) ReadAt(p []byte, off int64) (int, error) {
	return bytes.NewReader(m.b).ReadAt(p, off)
}
func (m *memoryFile) Sync() error  { return nil }
func (m *memoryFile) Close() error { return nil }

// spill moves a draft from memory to a temporary file.
func (d *Draft) spill() error {
	m, ok := d.f.(*memoryFile)
	if !ok {
		return nil
	}

	name, f, err := d.store.createTempFile()
	if err != nil {
		return err
	}
	fault.Point(fault.DraftCreated)

	d.name, d.f = name, f
	if n, err := f.Write(m.b); err != nil || n < len(m.b) {
		return d.store.writeError(fmt.Sprintf("need up to %d bytes, wrote %d", d.limit, n),
			cmp.Or(err, io.ErrShortWrite))
	}
	return nil
}

// Flush starts an fsync in the background, so that the caller can verify the data in the meantime.
// The data is durable only after Commit.
//
// Flush does nothing if maxSyncs flushes are already running, because each occupies a thread. It
// also does nothing for an in-memory draft. Commit creates the file of such a draft, and would skip
// the file's fsync if a flush were pending.
func (d *Draft) Flush() {
	if d.f == nil || d.err != nil || d.flush != nil {
		return
	}
	if _, ok := d.f.(*memoryFile); ok {
		return
	}
	if !d.store.flushes.TryAcquire() {
		return
	}

	f, size := d.f, d.size
	flush := make(chan error, 1)
	d.flush = flush
	go func() {
		defer d.store.flushes.Release()
		flush <- d.store.fsync(f, size)
	}()
}

// awaitFlush waits for the fsync that Flush started, if any, and returns its result.
func (d *Draft) awaitFlush() error {
	if d.flush == nil {
		return nil
	}
	err := <-d.flush
	d.flush = nil
	return err
}

// sync waits for the fsync that Flush began, or runs one itself.
func (d *Draft) sync() error {
	if d.flush != nil {
		return d.awaitFlush()
	}
	return d.store.fsync(d.f, d.size)
}

func (s *Store) fsync(f disk.File, size int64) error {
	err := s.Watch("fsync a file", func() error {
		if err := fault.Error(fault.BlobFsync); err != nil {
			return err
		}
		return f.Sync()
	})
	if err != nil {
		// Record the failure immediately, so that other drafts stop writing to this disk.
		return s.writeError(fmt.Sprintf("fsync %d bytes", size), err)
	}
	fault.Point(fault.BlobFsynced)
	return nil
}

// ReadAt implements [io.ReaderAt] for the data written so far.
func (d *Draft) ReadAt(p []byte, off int64) (int, error) {
	if d.f == nil {
		return 0, d.closedError("read")
	}
	return d.f.ReadAt(p, off)
}

// Size returns the number of bytes written.
func (d *Draft) Size() int64 { return d.size }

// Ref returns the digest and size of the data written so far.
func (d *Draft) Ref() artifact.Ref {
	return artifact.Ref{Digest: artifact.Digest(d.hash.Sum(nil)), Size: d.size}
}

// Name returns the path of the temporary file, which [artifact.CheckZip] needs. For a draft in
// memory, the result is meaningless.
func (d *Draft) Name() string { return d.store.pathOf(d.name) }

// Commit stores the bytes durably under their digest, and closes the draft, even on failure. It
// fsyncs the file, reads it back, renames it, and fsyncs the directory. If the blob already exists,
// Commit verifies it, and replaces it only if it is damaged. If an earlier Write failed, Commit
// returns that error. Other errors match [artifact.ErrUnavailable].
func (d *Draft) Commit() (artifact.Ref, error) {
	if err := d.store.CommitAll([]*Draft{d})[0]; err != nil {
		return artifact.Ref{}, err
	}
	return d.Ref(), nil
}

// maxSyncs limits the concurrent fsyncs of each CommitAll call, and separately those of all Flush
// calls together. Running fsyncs concurrently lets the file system merge them into one journal
// commit.
const maxSyncs = 32

// CommitAll is like [Draft.Commit] for many drafts, but fsyncs each directory only once. It returns
// one error per draft.
func (s *Store) CommitAll(drafts []*Draft) []error {
	errs := make([]error, len(drafts))
	for _, d := range drafts {
		defer d.Discard()
		// If the blob already exists, keep it from being moved to the trash during the commit.
		defer s.Reserve(d.Ref().Digest)()
	}

	fairshare.Each(len(drafts), maxSyncs, func(i int) { errs[i] = drafts[i].install() })

	var touched []byte // shards whose directory may need an fsync
	for i, d := range drafts {
		if shard := d.Ref().Digest[0]; errs[i] == nil && !slices.Contains(touched, shard) {
			touched = append(touched, shard)
		}
	}

	syncErrs := make([]error, len(touched))
	fairshare.Each(len(touched), maxSyncs, func(i int) { syncErrs[i] = s.shards[touched[i]].sync() })
	for i, d := range drafts {
		if errs[i] == nil {
			errs[i] = syncErrs[slices.Index(touched, d.Ref().Digest[0])]
		}
	}
	return errs
}

// install fsyncs the temporary file and renames it to the blob's final name. The caller must fsync
// the directory.
func (d *Draft) install() error {
	if d.f == nil {
		return d.closedError("commit")
	}
	if d.err != nil {
		return d.err
	}
	if err := d.store.Err(); err != nil {
		return err
	}

	if err := d.spill(); err != nil {
		return err
	}
	ref := d.Ref()
	if err := d.store.shard(ref.Digest).create(); err != nil {
		return err
	}

	if d.store.isIntact(ref, d.store.verify) {
		return nil
	}
	return d.syncAndRename(ref)
}

func (d *Draft) syncAndRename(ref artifact.Ref) error {
	if err := d.sync(); err != nil {
		return err
	}
	if err := d.readBack(); err != nil {
		return err
	}

	d.store.renameMu.Lock()
	defer d.store.renameMu.Unlock()
	if d.store.isIntact(ref, d.store.verifyOnce) { // a concurrent commit has already stored the blob
		return nil
	}

	err := d.store.Watch("rename a file", func() error {
		if err := fault.Error(fault.BlobRename); err != nil {
			return err
		}
		return d.store.shard(ref.Digest).add(d.name, ref.Digest)
	})
	if err != nil {
		return d.store.writeError("rename a draft", err)
	}

	d.name = ""
	if fi, err := d.store.stat(ref.Digest); err == nil {
		d.store.verified.add(ref.Digest, fileIDOf(fi)) // readBack has compared the file with the hashed bytes
	}
	return nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// readBack rereads the file to check that it contains the data that was written. Only a faulty disk
// or driver can have changed it, so a CRC is enough, at a fraction of the cost of a second SHA-256.
func (d *Draft) readBack() error {
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)

	crc := crc32.New(castagnoli)
	size, err := io.CopyBuffer(crc, io.NewSectionReader(d.f, 0, d.size+1), buf[:])
	if err == nil && (size != d.size || crc.Sum32() != d.crc) {
		err = fmt.Errorf("wrote %v, read %d other bytes", d.Ref(), size)
	}
	if err != nil {
		return d.store.writeError("read a draft back", err)
	}
	return nil
}

// Err returns the error of a failed Write, after which the draft takes no more bytes.
func (d *Draft) Err() error { return d.err }

// Discard closes the draft and deletes its temporary file. It does nothing after Commit, Quarantine
// or an earlier Discard.
func (d *Draft) Discard() {
	if d.f == nil {
		return
	}

	_ = d.awaitFlush() // Flush has already reported any failure
	_ = d.f.Close()    // safe to ignore: the data is either fsynced or unwanted
	d.f = nil
	d.Claim.Release()
	if d.name != "" {
		_ = d.store.disk.Remove(d.name) // on failure, the next Open removes it
		d.name = ""
	}
}

// closedError returns the error for using a draft that was already committed, quarantined or
// discarded.
func (d *Draft) closedError(op string) error {
	return fmt.Errorf("%s a draft that has ended: %w", op, errors.Join(fs.ErrClosed, artifact.ErrUnavailable))
}
