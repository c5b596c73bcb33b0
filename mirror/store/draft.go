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
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"modmirror/mirror/artifact"
	"modmirror/mirror/disk"
	"modmirror/mirror/disk/fault"
)

// Draft is bytes on their way into a [Store]: a temporary file (an [artifact.ZipFile]) that hashes what is written to it
// and takes no more than its limit, or the same in memory ([Store.Hold]). It belongs to one goroutine; only ReadAt may be called by
// several, between writing and the end.
// Every draft ends with Commit, Quarantine or Discard:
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
	s     *Store
	name  string    // in the store; "" once there is nothing to remove
	f     disk.File // nil once closed; a *memory until it has to be a file
	hash  hash.Hash
	size  int64
	limit int64
	err   error      // the first failed write; a draft with a hole must not be committed
	flush chan error // of the fsync that Flush began, if nobody has waited for it yet; has room for one
}

// Write appends p. Once the limit would be passed, or a write has failed, it fails for good: with [artifact.ErrRefused] for the
// limit, with [artifact.ErrUnavailable] for a disk that is full or faulty.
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
		if d.err = d.spill(); d.err != nil {
			return 0, d.err
		}
	}
	if d.err = d.awaitFlush(); d.err != nil { // what is written now was not part of it
		return 0, d.err
	}
	n, err := d.f.Write(p)
	d.hash.Write(p[:n])
	d.size += int64(n)
	if err == nil && n < len(p) {
		err = io.ErrShortWrite
	}
	if err != nil {
		d.err = d.s.fault(fmt.Sprintf("need up to %d bytes, wrote %d", d.limit, d.size), err)
		return n, d.err
	}
	return n, nil
}

// ReadFrom appends all of r. It collects small reads, such as the records of TLS, because each write to a file is a system call.
func (d *Draft) ReadFrom(r io.Reader) (int64, error) {
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)
	for start := d.size; ; {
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

// buffer is the piece of a blob that one system call reads or writes.
type buffer [128 << 10]byte

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// memory is the file of a draft that is none yet.
type memory struct{ b []byte }

func (m *memory) Write(p []byte) (int, error) {
	m.b = append(m.b, p...)
	return len(p), nil
}

func (m *memory) ReadAt(p []byte, off int64) (int, error) { return bytes.NewReader(m.b).ReadAt(p, off) }
func (m *memory) Sync() error                             { return nil }
func (m *memory) Close() error                            { return nil }

// spill makes a file of a draft that is in memory.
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
		return d.s.fault(fmt.Sprintf("need up to %d bytes, wrote %d", d.limit, n), cmp.Or(err, io.ErrShortWrite))
	}
	return nil
}

// Flush begins to fsync what was written, so that Commit has less to wait for: the caller can check the bytes meanwhile. They are not
// durable before Commit returns. Of a draft in memory there is nothing to fsync yet: the file that it becomes would be taken for
// durable. It does nothing while many others are under way: each has a thread of the system.
func (d *Draft) Flush() {
	if d.f == nil || d.err != nil || d.flush != nil {
		return
	}
	if _, ok := d.f.(*memory); ok {
		return
	}
	select {
	case d.s.flushes <- struct{}{}:
	default:
		return
	}
	f, size, flush := d.f, d.size, make(chan error, 1)
	d.flush = flush
	go func() {
		defer func() { <-d.s.flushes }()
		err := d.s.fsync(f)
		if err != nil { // at once: the draft may wait long for an upstream, and other drafts must not trust this disk meanwhile
			err = d.s.fault(fmt.Sprintf("fsync %d bytes", size), err)
		}
		flush <- err
	}()
}

// awaitFlush waits for the end of the fsync that Flush began, if there is one.
func (d *Draft) awaitFlush() error {
	if d.flush == nil {
		return nil
	}
	err := <-d.flush
	d.flush = nil
	return err
}

// sync makes all bytes durable: by the fsync that Flush began, or by one of its own.
func (d *Draft) sync() error {
	if d.flush != nil {
		return d.awaitFlush()
	}
	if err := d.s.fsync(d.f); err != nil {
		return d.s.fault(fmt.Sprintf("fsync %d bytes", d.size), err)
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

// Name returns the name of the temporary file, for software that wants one; [artifact.CheckZip] does. A draft in
// memory has none that is of use.
func (d *Draft) Name() string { return filepath.Join(d.s.dir, filepath.FromSlash(d.name)) }

// Commit makes the bytes durable under their digest and ends the draft, also if it fails. The bytes are on the disk
// when it returns: the file is fsynced, read back and compared, renamed, and the directory is fsynced. If the store has
// the bytes already, and they are right (they are read to know that), they stay untouched. An error matches
// [artifact.ErrUnavailable], or is that of an earlier Write.
func (d *Draft) Commit() (artifact.Ref, error) {
	if err := d.s.CommitAll([]*Draft{d})[0]; err != nil {
		return artifact.Ref{}, err
	}
	return d.Ref(), nil
}

// maxSyncs is how many fsyncs of one CommitAll are under way at a time, and how many that Flush began. The file system makes one
// commit of its journal for many.
const maxSyncs = 32

// CommitAll is Commit for many drafts at once, which share the fsyncs of directories. It returns an error for each draft, nil if its
// bytes are durable.
func (s *Store) CommitAll(drafts []*Draft) []error {
	errs := make([]error, len(drafts))
	for _, d := range drafts {
		defer d.Discard()
		defer s.Reserve(d.Ref().Digest)() // bytes that are found must still be there in the end
	}
	atOnce(len(drafts), func(i int) { errs[i] = drafts[i].place() })
	var named []byte // shards that have a name which may not be durable
	for i, d := range drafts {
		if shard := d.Ref().Digest[0]; errs[i] == nil && !slices.Contains(named, shard) {
			named = append(named, shard)
		}
	}
	synced := make([]error, len(named))
	atOnce(len(named), func(i int) { synced[i] = s.syncBlobs(named[i]) })
	for i, d := range drafts {
		if errs[i] == nil {
			errs[i] = synced[slices.Index(named, d.Ref().Digest[0])]
		}
	}
	return errs
}

// atOnce calls f for 0 to n-1, up to maxSyncs at a time, and returns when all calls have.
func atOnce(n int, f func(i int)) {
	var next atomic.Int64
	work := func() {
		for i := int(next.Add(1)); i <= n; i = int(next.Add(1)) {
			f(i - 1)
		}
	}
	var wg sync.WaitGroup
	for range min(n, maxSyncs) - 1 {
		wg.Go(work)
	}
	work()
	wg.Wait()
}

// place makes the bytes durable and gives them their name, which is not durable yet.
func (d *Draft) place() error {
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
	if err := d.s.makeShard(ref.Digest); err != nil {
		return err
	}
	if d.s.intact(ref, true) {
		return nil
	}
	return d.settle(ref)
}

// syncBlobs makes the names in a shard durable, unless they are. CommitAll calls it also for a blob that was there: the commit that made
// it may not have come so far yet.
func (s *Store) syncBlobs(shard byte) error {
	names := &s.shards[shard].names
	seen, durable := names.look()
	if durable {
		return nil
	}
	err := s.Watch("fsync a directory", func() error {
		if err := fault.Error(fault.BlobDirSync); err != nil {
			return err
		}
		return s.disk.SyncDir(shardName(shard))
	})
	if err != nil {
		// Not even a full disk is forgiven here: the name is in place, and the next fsync may pass without it.
		return s.latch("fsync the directory of a blob", err)
	}
	names.synced(seen)
	fault.Point(fault.BlobDurable)
	return nil
}

// settle makes the draft's bytes durable and gives them their name.
func (d *Draft) settle(ref artifact.Ref) error {
	if err := d.sync(); err != nil {
		return err
	}
	if err := d.readBack(); err != nil {
		return err
	}
	d.s.renaming.Lock()
	defer d.s.renaming.Unlock()
	if d.s.intact(ref, false) { // another commit was faster
		return nil
	}
	err := d.s.Watch("rename a file", func() error {
		if err := fault.Error(fault.BlobRename); err != nil {
			return err
		}
		return d.s.nameBlob(d.name, ref.Digest)
	})
	if err != nil {
		return d.s.fault("rename a draft", err)
	}
	d.name = ""
	if fi, err := d.s.root.Lstat(blobName(ref.Digest)); err == nil {
		d.s.verified.add(ref.Digest, fileIDOf(fi)) // it was read back
	}
	return nil
}

// readBack compares what the file holds with what was written to it.
func (d *Draft) readBack() error {
	ref := d.Ref()
	got, err := digestAll(context.Background(), io.NewSectionReader(d.f, 0, ref.Size+1))
	if err == nil && got != ref {
		err = fmt.Errorf("wrote %v, read %v", ref, got)
	}
	if err != nil {
		return d.s.fault("read a draft back", err)
	}
	return nil
}

// Discard drops the draft. It does nothing after Commit, Quarantine or an earlier Discard.
func (d *Draft) Discard() {
	if d.f == nil {
		return
	}
	_ = d.awaitFlush() // the store knows of its failure, and whoever commits the next draft
	_ = d.f.Close()    // what mattered of it was fsynced
	d.f = nil
	if d.name != "" {
		_ = d.s.disk.Remove(d.name) // or the next Sweep does
		d.name = ""
	}
}

// closed returns the error for a draft that has ended.
func (d *Draft) closed(what string) error {
	return fmt.Errorf("%s a draft that has ended: %w", what, errors.Join(fs.ErrClosed, artifact.ErrUnavailable))
}
