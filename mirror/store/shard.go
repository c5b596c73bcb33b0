package store

import (
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
)

// Shards is the number of directories for blobs. A blob's directory is chosen by the first byte of
// its digest.
const Shards = 256

// shard is one directory of blobs.
type shard struct {
	parent  *directory
	name    string
	renames renameCounter
	root    atomic.Pointer[os.Root] // the cached directory handle, opened on first use

	mu disk.Mutex
	// created is true once the directory has been created and will survive a crash. It is guarded
	// by mu.
	created bool
}

func shardName(b byte) string { return blobDir + "/" + hex.EncodeToString([]byte{b}) }

func (s *Store) shard(d artifact.Digest) *shard { return &s.shards[d[0]] }

// create makes the directory if it is missing. Concurrent callers wait until its parent directory
// has been fsynced. Otherwise they could report a blob as durable while a crash can still lose its
// directory.
func (sh *shard) create() error {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.created {
		return nil
	}

	if err := sh.parent.disk.Mkdir(sh.name); err != nil && !errors.Is(err, fs.ErrExist) {
		return sh.parent.writeError("make a directory of blobs", err)
	}
	if err := sh.parent.disk.SyncDir(blobDir); err != nil {
		return sh.parent.Fault("fsync "+blobDir, err)
	}
	sh.created = true
	return nil
}

// open returns a handle to the directory, or nil if it cannot be opened. The handle is cached
// because os.Root makes a system call per path element, which would make [Store.Open] three times
// slower.
func (sh *shard) open() *os.Root {
	if dir := sh.root.Load(); dir != nil {
		return dir
	}

	dir, err := sh.parent.root.OpenRoot(sh.name)
	if err != nil {
		return nil
	}
	if !sh.root.CompareAndSwap(nil, dir) {
		_ = dir.Close()
	}
	return sh.root.Load()
}

// add moves a file into the shard as the blob with digest d. The caller must hold Store.renameMu.
func (sh *shard) add(file string, d artifact.Digest) error {
	n := &sh.renames
	n.mu.Lock()
	n.running++
	n.mu.Unlock()
	defer func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.running--
		n.completed++
	}()

	err := sh.parent.disk.Rename(file, blobName(d))
	if f := sh.parent.onAdd.Load(); f != nil && err == nil {
		(*f)(d)
	}
	return err
}

// sync fsyncs the directory, unless all its entries are already durable. [Draft.Commit] needs it
// even if the blob already existed, because the goroutine that added the blob may not have fsynced
// yet.
func (sh *shard) sync() error {
	renames, durable := sh.renames.state()
	if durable {
		return nil
	}

	err := sh.parent.Watch("fsync a directory", func() error {
		if err := fault.Error(fault.BlobDirSync); err != nil {
			return err
		}
		return sh.parent.disk.SyncDir(sh.name)
	})
	if err != nil {
		// Stop writing even if the disk is merely full. After a failed fsync, the next one may
		// succeed without persisting the directory entry.
		return sh.parent.Fault("fsync the directory of a blob", err)
	}

	sh.renames.markSynced(renames)
	fault.Point(fault.BlobDurable)
	return nil
}

// renameCounter counts the renames into a shard, so that redundant fsyncs can be skipped. Directory
// entries from an earlier process are assumed not to be durable.
type renameCounter struct {
	mu        sync.Mutex // guards all fields
	running   int        // number of renames in progress
	completed int        // number of completed renames
	// durable is the number of renames that an fsync has made durable, plus 1. Zero means that this
	// process has not fsynced the directory yet.
	durable int
}

// state returns the number of finished renames, and whether all entries are durable. If they are
// not, the caller must fsync the directory and then pass that number to [renameCounter.markSynced].
func (n *renameCounter) state() (renames int, durable bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.completed, n.running == 0 && n.durable == n.completed+1
}

// markSynced records that an fsync has made the given number of renames durable.
func (n *renameCounter) markSynced(renames int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.durable = max(n.durable, renames+1)
}
