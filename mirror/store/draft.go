package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash"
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
// memory ([Store.Hold]). It hashes its bytes and enforces a size limit. It belongs to one
// goroutine, but after the last write several may call ReadAt. Every draft ends with Commit,
// Quarantine or Discard:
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
	s    *Store
	name string // the name of the temporary file; "" if there is none to remove
	// f holds the data, either in memory or in a temporary file. It is nil once the draft is
	// closed.
	f     disk.File
	hash  hash.Hash
	size  int64
	limit int64
	// err is the first write error. Once it is set, the draft is incomplete and must not be
	// committed.
	err   error
	flush chan error // result of the fsync that Flush began; nil if none is pending
}

// Write appends p. After one failure, all later writes fail. The error matches
// [artifact.ErrRefused] above the limit, and [artifact.ErrUnavailable] for a full or faulty disk.
func (d *Draft) Write(p []byte) (int, error) {
	if d.f == nil {
		return 0, d.closed("write")
	}
	if d.err != nil {
		return 0, d.err
	}
	if int64(len(p)) > d.limit-d.size {
		d.err = fmt.Errorf("more than the limit of %d bytes: %w", d.limit, artifact.ErrRefused)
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
	d.size += int64(n)
	if err == nil && n < len(p) {
		err = io.ErrShortWrite
	}
	if err != nil {
		d.err = d.s.writeError(fmt.Sprintf("need up to %d bytes, wrote %d", d.limit, d.size), err)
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

		if _, werr := d.Write(buf[:filled]); werr != nil || err == io.EOF {
			return d.size - start, werr
		}
		if err != nil {
			return d.size - start, err
		}
	}
}

// buffer holds the data for one read or write system call.
type buffer [128 << 10]byte

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// memory is a [disk.File] in memory.
type memory struct{ b []byte }

func (m *memory) Write(p []byte) (int, error) {
	m.b = append(m.b, p...)
	return len(p), nil
}

func (m *memory) ReadAt(p []byte, off int64) (int, error) { return bytes.NewReader(m.b).ReadAt(p, off) }
func (m *memory) Sync() error                             { return nil }
func (m *memory) Close() error                            { return nil }

// spill moves a draft from memory to a temporary file.
func (d *Draft) spill() error {
	m, ok := d.f.(*memory)
	if !ok {
		return nil
	}

	name, f, err := d.s.create()
	if err != nil {
		return err
	}
	d.name, d.f = name, f
	if n, err := f.Write(m.b); err != nil || n < len(m.b) {
		return d.s.writeError(fmt.Sprintf("need up to %d bytes, wrote %d", d.limit, n), cmp.Or(err, io.ErrShortWrite))
	}
	return nil
}

// Flush starts an fsync in the background, so that the caller can verify the data in the meantime.
// The data is durable only after Commit.
//
// Flush does nothing if maxSyncs flushes are already running, because each occupies a thread. It
// also skips an in-memory draft, whose file is created later and would wrongly be considered
// synced.
func (d *Draft) Flush() {
	if d.f == nil || d.err != nil || d.flush != nil {
		return
	}
	if _, ok := d.f.(*memory); ok {
		return
	}
	if !d.s.flushes.TryAcquire() {
		return
	}

	f, size, flush := d.f, d.size, make(chan error, 1)
	d.flush = flush
	go func() {
		defer d.s.flushes.Release()
		err := d.s.fsync(f)
		// Record the failure immediately, so that other drafts stop writing to this disk.
		if err != nil {
			err = d.s.writeError(fmt.Sprintf("fsync %d bytes", size), err)
		}
		flush <- err
	}()
}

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
	if err := d.s.fsync(d.f); err != nil {
		return d.s.writeError(fmt.Sprintf("fsync %d bytes", d.size), err)
	}
	return nil
}

func (s *Store) fsync(f disk.File) error {
	err := s.Watch("fsync a file", func() error {
		if err := fault.Error(fault.BlobFsync); err != nil {
			return err
		}
		return f.Sync()
	})
	if err == nil {
		fault.Point(fault.BlobFsynced)
	}
	return err
}

// ReadAt reads what was written.
func (d *Draft) ReadAt(p []byte, off int64) (int, error) {
	if d.f == nil {
		return 0, d.closed("read")
	}
	return d.f.ReadAt(p, off)
}

// Size returns the number of bytes written.
func (d *Draft) Size() int64 { return d.size }

// Ref returns the digest and size of what was written so far.
func (d *Draft) Ref() artifact.Ref {
	return artifact.Ref{Digest: artifact.Digest(d.hash.Sum(nil)), Size: d.size}
}

// Name returns the path of the temporary file, which [artifact.CheckZip] needs. For a draft in
// memory, the result is meaningless.
func (d *Draft) Name() string { return d.s.pathOf(d.name) }

// Commit stores the bytes durably under their digest, and ends the draft even if it fails. It
// fsyncs the file, reads it back, renames it, and fsyncs the directory. An existing blob is read,
// and stays untouched if it is intact. The error matches [artifact.ErrUnavailable], or is that of
// an earlier Write.
func (d *Draft) Commit() (artifact.Ref, error) {
	if err := d.s.CommitAll([]*Draft{d})[0]; err != nil {
		return artifact.Ref{}, err
	}
	return d.Ref(), nil
}

// maxSyncs limits the concurrent fsyncs of one CommitAll, and those of all Flush calls. The file
// system covers concurrent fsyncs with one journal commit.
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

	synced := make([]error, len(touched))
	fairshare.Each(len(touched), maxSyncs, func(i int) { synced[i] = s.shards[touched[i]].sync() })
	for i, d := range drafts {
		if errs[i] == nil {
			errs[i] = synced[slices.Index(touched, d.Ref().Digest[0])]
		}
	}
	return errs
}

// install fsyncs the temporary file and renames it to the blob's final name. The caller must fsync
// the directory.
func (d *Draft) install() error {
	if d.f == nil {
		return d.closed("commit")
	}
	if d.err != nil {
		return d.err
	}
	if err := d.s.Err(); err != nil {
		return err
	}

	if err := d.spill(); err != nil {
		return err
	}
	ref := d.Ref()
	if err := d.s.shard(ref.Digest).create(); err != nil {
		return err
	}

	if d.s.intact(ref, true) {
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

	d.s.renaming.Lock()
	defer d.s.renaming.Unlock()
	if d.s.intact(ref, false) { // a concurrent commit has already stored the blob
		return nil
	}

	err := d.s.Watch("rename a file", func() error {
		if err := fault.Error(fault.BlobRename); err != nil {
			return err
		}
		return d.s.shard(ref.Digest).add(d.name, ref.Digest)
	})
	if err != nil {
		return d.s.writeError("rename a draft", err)
	}

	d.name = ""
	if fi, err := d.s.stat(ref.Digest); err == nil {
		d.s.verified.add(ref.Digest, fileIDOf(fi)) // readBack has verified the digest
	}
	return nil
}

// readBack rereads the file to check that it contains the data that was written.
func (d *Draft) readBack() error {
	ref := d.Ref()
	got, err := digestAll(context.Background(), io.NewSectionReader(d.f, 0, ref.Size+1))
	if err == nil && got != ref {
		err = fmt.Errorf("wrote %v, read %v", ref, got)
	}
	if err != nil {
		return d.s.writeError("read a draft back", err)
	}
	return nil
}

// Discard drops the draft. It does nothing after Commit, Quarantine or an earlier Discard.
func (d *Draft) Discard() {
	if d.f == nil {
		return
	}

	_ = d.awaitFlush() // Flush has already reported any failure
	_ = d.f.Close()    // safe to ignore: the data is either fsynced or unwanted
	d.f = nil
	if d.name != "" {
		_ = d.s.disk.Remove(d.name) // on failure, the next Open removes it
		d.name = ""
	}
}

// closed returns the error for using a draft that was already committed, quarantined or discarded.
func (d *Draft) closed(what string) error {
	return fmt.Errorf("%s a draft that has ended: %w", what, errors.Join(fs.ErrClosed, artifact.ErrUnavailable))
}
