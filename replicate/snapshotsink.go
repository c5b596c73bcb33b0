package replicate

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
	"modmirror/replicate/catalog"
)

// snapshotSink implements raft.SnapshotSink. raft creates a sink both to take a local snapshot,
// which writes no data, and to receive a snapshot from the leader.
type snapshotSink struct {
	store    *snapshotStore
	meta     raft.SnapshotMeta
	local    bool             // true if the snapshot was taken here, not received from the leader
	file     *os.File         // temporary file for a received snapshot; created on the first Write
	unsealer catalog.Unsealer // strips the stream's checksum and writes the data to the file
	done     bool

	syncedSize int64 // size of the file at the last fsync
}

func (k *snapshotSink) ID() string {
	if k.local {
		return liveID
	}
	return receivedID
}

func (k *snapshotSink) Write(p []byte) (n int, err error) {
	if k.file == nil {
		if err := k.createFile(); err != nil {
			return 0, err
		}
	}
	return k.unsealer.Write(p)
}

func (k *snapshotSink) createFile() (err error) {
	if err := k.store.guard.Failed(); err != nil {
		return err
	}

	path := k.store.catalog.File()
	k.unsealer.To = fileWriter{k}
	k.file, err = os.CreateTemp(filepath.Dir(path), filepath.Base(path)+disk.TempMark+"*")
	return err
}

// Cancel discards the snapshot.
func (k *snapshotSink) Cancel() error {
	if k.done || k.file == nil {
		k.done = true
		return nil
	}
	k.done = true
	return errors.Join(k.file.Close(), os.Remove(k.file.Name()))
}

// Close completes the snapshot. For a local one, it records the index in the catalog. For a
// received one, it verifies the checksum, fsyncs the file, and then checks its content.
func (k *snapshotSink) Close() error {
	if k.done {
		return nil
	}
	if k.local {
		k.done = true
		return k.store.recordLocal(k.meta)
	}
	if k.file == nil {
		k.done = true
		return errors.New("the received snapshot is empty")
	}

	if err := k.unsealer.Check(); err != nil {
		return errors.Join(fmt.Errorf("installed snapshot is refused: %w: %w",
			err, artifact.ErrVerification), k.Cancel())
	}
	if err := k.sync(); err != nil {
		return errors.Join(err, k.Cancel())
	}

	began := time.Now()
	if err := k.store.catalog.CheckReceived(k.file.Name(), k.meta.Index); err != nil {
		return errors.Join(fmt.Errorf("installed snapshot is refused: %w", err), k.Cancel())
	}

	k.done = true
	if err := k.store.guard.Write("close a received snapshot", k.file.Close); err != nil {
		return errors.Join(err, os.Remove(k.file.Name()))
	}
	k.store.mu.Lock()
	k.store.pending = &receivedSnapshot{path: k.file.Name(), meta: k.meta, verifyTime: time.Since(began)}
	k.store.mu.Unlock()
	fault.Point(fault.SnapshotReceived)
	return nil
}

func (k *snapshotSink) sync() error {
	k.syncedSize = k.meta.Size
	return k.store.guard.Write("fsync a received snapshot", func() error {
		if err := fault.Error(fault.SnapshotFsync); err != nil {
			return err
		}
		return k.store.fsync(k.file)
	})
}

// syncEvery is the number of received bytes between two fsyncs. A single fsync at the end could
// take so long that the node would mistake it for a hanging disk.
const syncEvery = 32 << 20

// fileWriter writes a received snapshot to its file, after the Unsealer has removed the checksum.
type fileWriter struct{ *snapshotSink }

func (k fileWriter) Write(p []byte) (n int, err error) {
	err = k.store.guard.Write("write a received snapshot", func() error {
		if err := fault.Error(fault.SnapshotReceive); err != nil {
			return err
		}
		n, err = k.file.Write(p)
		return err
	})

	k.meta.Size += int64(n)
	if err == nil && k.meta.Size-k.syncedSize >= syncEvery {
		err = k.sync()
	}
	return n, err
}
