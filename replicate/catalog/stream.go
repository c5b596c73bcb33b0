package catalog

import (
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
)

// stream is a catalog transfer in progress. It reads from a single transaction.
type stream struct {
	*io.PipeReader
	done chan struct{} // closed when the transaction has ended
}

// Close aborts the transfer and waits until its transaction has ended.
func (s *stream) Close() error {
	err := s.CloseWithError(io.ErrClosedPipe)
	<-s.done
	return err
}

// Stream returns a reader for a copy of the catalog, in the format described in sealedstream.go,
// and calls ended when the transfer is over. Unlike View, it does not hold c.mu during the
// transfer, so [DB.Close] and [DB.Replace] can abort the transfer instead of waiting for a slow
// peer.
func (c *Reader) Stream(ended func()) (*raft.SnapshotMeta, io.ReadCloser, error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.db == nil {
		return nil, nil, errClosed
	}

	var tx *bbolt.Tx
	err := Safely(recoverAllPanics, func() (err error) {
		tx, err = c.db.Begin(false)
		return err
	})
	if err != nil {
		return nil, nil, err
	}

	var meta *raft.SnapshotMeta
	err = Safely(recoverAllPanics, func() error {
		meta = newTx(tx).Snapshot()
		return nil
	})
	if err != nil {
		return nil, nil, errors.Join(err, tx.Rollback())
	}
	meta.Size += streamSealLen

	r, w := io.Pipe()
	s := &stream{PipeReader: r, done: make(chan struct{})}
	c.streamMu.Lock()
	c.streams[s] = true
	c.streamMu.Unlock()

	go func() {
		defer close(s.done)
		defer ended()
		err := sealStream(w, tx)
		w.CloseWithError(errors.Join(err, tx.Rollback()))

		c.streamMu.Lock()
		delete(c.streams, s)
		c.streamMu.Unlock()
	}()
	return meta, s, nil
}

// EndStreams aborts all transfers started by [Reader.Stream], and waits for them to exit. Unless
// the caller holds c.mu, new transfers may start in the meantime.
func (c *DB) EndStreams() {
	c.streamMu.Lock()
	all := slices.Collect(maps.Keys(c.streams))
	c.streamMu.Unlock()

	for _, s := range all {
		s.CloseWithError(errors.New("catalog is being closed"))
		<-s.done
	}
}

// Replace atomically replaces the catalog with the file at path, which must already be verified and
// synced to disk. After a crash or an error, either the old or the new catalog is in place. Reads
// and transfers keep using the old file in the meantime, so they do not wait for the disk.
func (c *DB) Replace(path string) error {
	db, err := OpenBolt(path, *catalogOptions(openReadWrite))
	if err != nil {
		return err
	}

	if err := os.Rename(path, c.path); err != nil {
		return errors.Join(err, db.Close())
	}
	fault.Point(fault.SnapshotRenamed)
	if err := disk.SyncDir(filepath.Dir(c.path)); err != nil {
		// Do not wrap err, so that it is not mistaken for a retryable error. The old file is
		// already gone, so a retry cannot help.
		return errors.Join(errors.New(err.Error()), db.Close())
	}

	old, err := c.swap(db)
	// Abort any snapshot transfers before closing the old file, because they are still reading from
	// it.
	c.EndStreams()
	return errors.Join(err, old.Close())
}

// swap waits for all readers, installs db, and returns the database that the caller must close.
func (c *DB) swap(db *bbolt.DB) (old *bbolt.DB, err error) {
	defer c.lockForWriting()()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.db == nil {
		return db, errClosed
	}

	old, c.db = c.db, db
	c.generation.Add(1)
	return old, nil
}

// Snapshot returns the Raft snapshot metadata for the catalog, leaving the ID empty.
func (tx Tx) Snapshot() *raft.SnapshotMeta {
	m := &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, Size: tx.bolt.Size()}
	m.Index, m.Term = tx.Applied()
	m.Configuration, m.ConfigurationIndex = tx.Members()
	return m
}

// AdvanceTo sets the applied index and the members to those of meta, without applying entries. It
// returns ErrNoChange if the catalog has already reached meta.Index.
func (tx Tx) AdvanceTo(meta raft.SnapshotMeta) error {
	if index, _ := tx.Applied(); index >= meta.Index {
		return ErrNoChange
	}
	if _, index := tx.Members(); index < meta.ConfigurationIndex {
		if err := tx.setMembers(meta.ConfigurationIndex, raft.EncodeConfiguration(meta.Configuration)); err != nil {
			return err
		}
	}
	return tx.setApplied(meta.Index, meta.Term)
}
