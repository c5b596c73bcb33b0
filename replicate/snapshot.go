package replicate

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

// snapshots is raft's snapshot store. Its only snapshot is the current catalog, as in Vault's
// integrated storage. List reports the catalog's own index, term and configuration, so raft
// replays from there. Taking a snapshot writes only metadata. Sending one streams the file in one
// read transaction.
type snapshots struct {
	catalog *catalog.DB
	guard   *diskGuard
	sends   task.Semaphore // limits the number of snapshots being sent at once

	fsync func(*os.File) error // set by tests

	mu      sync.Mutex
	pending *installed // the verified snapshot that is waiting for Restore; guarded by mu
}

// maxSends limits how many snapshots are sent concurrently. Each holds a read transaction open,
// which prevents bbolt from reusing freed pages.
const maxSends = 2

const (
	liveID    = "catalog"
	installID = "installed"
)

func newSnapshots(c *catalog.DB, guard *diskGuard) *snapshots {
	return &snapshots{catalog: c, guard: guard, sends: make(task.Semaphore, maxSends), fsync: (*os.File).Sync}
}

// List returns the catalog's snapshot, or none before the first entry is applied.
func (s *snapshots) List() ([]*raft.SnapshotMeta, error) {
	var out []*raft.SnapshotMeta
	err := s.catalog.View(func(st catalog.Tx) error {
		if m := st.Snapshot(); m.Index > 0 {
			m.ID = liveID
			out = append(out, m)
		}
		return nil
	})
	return out, err
}

// Open returns a snapshot and its metadata. If id is installID, that is the file received from the
// leader, which raft passes to [fsm.Restore]. Otherwise it is a stream of the current catalog, read
// in the same transaction as the metadata so that the two match.
func (s *snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if id == installID {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.pending == nil {
			return nil, nil, errors.New("no snapshot was installed")
		}
		return &s.pending.meta, s.pending, nil
	}

	if !s.sends.TryAcquire() {
		return nil, nil, fmt.Errorf("%d snapshots are being sent already", maxSends)
	}
	meta, r, err := s.catalog.Stream(s.sends.Release)
	if err != nil {
		s.sends.Release()
		return nil, nil, err
	}
	meta.ID = liveID
	return meta, r, nil
}

// Create returns a sink, either for taking a local snapshot or for receiving one from the leader.
func (s *snapshots) Create(version raft.SnapshotVersion, index, term uint64,
	conf raft.Configuration, confIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if version != raft.SnapshotVersionMax {
		return nil, fmt.Errorf("snapshot version %d is not supported", version)
	}

	meta := raft.SnapshotMeta{
		Version: version, ID: installID, Index: index, Term: term, Configuration: conf, ConfigurationIndex: confIndex,
	}
	return &sink{store: s, meta: meta}, nil
}

// sink receives one snapshot.
type sink struct {
	store *snapshots
	meta  raft.SnapshotMeta
	local bool             // true if the snapshot was taken here, not received from the leader
	file  *os.File         // temporary file for a received snapshot; created on the first Write
	in    catalog.Unsealer // strips the stream's checksum and writes the data to the file
	done  bool

	synced int64 // size of the file at the last fsync
}

func (k *sink) ID() string {
	if k.local {
		return liveID
	}
	return installID
}

func (k *sink) Write(p []byte) (n int, err error) {
	if k.file == nil {
		if err := k.begin(); err != nil {
			return 0, err
		}
	}
	return k.in.Write(p)
}

// syncEvery is the number of received bytes between two fsyncs. A single fsync at the end could
// take so long that the disk would count as hanging.
const syncEvery = 32 << 20

// fileWriter writes a received snapshot to its file, after the Unsealer has removed the checksum.
type fileWriter struct{ *sink }

func (k fileWriter) Write(p []byte) (n int, err error) {
	err = k.store.guard.write("write a received snapshot", func() error {
		if err := fault.Error(fault.SnapshotReceive); err != nil {
			return err
		}
		n, err = k.file.Write(p)
		return err
	})

	k.meta.Size += int64(n)
	if err == nil && k.meta.Size-k.synced >= syncEvery {
		err = k.sync()
	}
	return n, err
}

func (k *sink) begin() (err error) {
	if err := k.store.guard.Failed(); err != nil {
		return err
	}

	path := k.store.catalog.File()
	k.in.To = fileWriter{k}
	k.file, err = os.CreateTemp(filepath.Dir(path), filepath.Base(path)+disk.TempMark+"*")
	return err
}

// Cancel discards the snapshot.
func (k *sink) Cancel() error {
	if k.done || k.file == nil {
		k.done = true
		return nil
	}
	k.done = true
	return errors.Join(k.file.Close(), os.Remove(k.file.Name()))
}

// Close completes the snapshot. For a local one, it records the index in the catalog. For a
// received one, it verifies the checksum, fsyncs the file, and then checks its content.
func (k *sink) Close() error {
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

	if err := k.in.Check(); err != nil {
		return errors.Join(fmt.Errorf("installed snapshot is refused: %w: %w", err, artifact.ErrRefused), k.Cancel())
	}
	if err := k.sync(); err != nil {
		return errors.Join(err, k.Cancel())
	}

	began := time.Now()
	if err := k.store.catalog.CheckReceived(k.file.Name(), k.meta.Index); err != nil {
		return errors.Join(fmt.Errorf("installed snapshot is refused: %w", err), k.Cancel())
	}

	k.done = true
	if err := k.store.guard.write("close a received snapshot", k.file.Close); err != nil {
		return errors.Join(err, os.Remove(k.file.Name()))
	}
	k.store.mu.Lock()
	k.store.pending = &installed{path: k.file.Name(), meta: k.meta, took: time.Since(began)}
	k.store.mu.Unlock()
	fault.Point(fault.SnapshotReceived)
	return nil
}

func (k *sink) sync() error {
	k.synced = k.meta.Size
	return k.store.guard.write("fsync a received snapshot", func() error {
		if err := fault.Error(fault.SnapshotFsync); err != nil {
			return err
		}
		return k.store.fsync(k.file)
	})
}

// recordLocal advances the catalog's index to that of a local snapshot. The snapshot's index can be
// higher, because raft also counts barriers and no-ops, which are never applied to the catalog.
// Without this, a restart would try to replay those entries after compaction has deleted them.
func (s *snapshots) recordLocal(meta raft.SnapshotMeta) error {
	return s.guard.write("note a snapshot in the catalog", func() error {
		return s.catalog.Update(func(st catalog.Tx) error { return st.AdvanceTo(meta) })
	})
}

// installed is a catalog file that was received from the leader and verified, and is ready for
// [fsm.Restore].
type installed struct {
	path string
	meta raft.SnapshotMeta
	took time.Duration // time spent verifying the file
}

// Read is never called, because Restore renames the file.
func (*installed) Read([]byte) (int, error) { return 0, io.EOF }

// Close removes the file, unless Restore has already renamed it.
func (in *installed) Close() error {
	if err := os.Remove(in.path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// alignLog makes the log consistent with an installed snapshot, which raft fails to do
// (hashicorp/raft#697). The applied argument is the index of the catalog that was replaced.
//
// Unless the log contains the snapshot's last entry, the unapplied entries before it may come from
// a deposed leader. If this node became leader, it would send them to others as committed, so they
// are deleted. A no-op is then stored at the snapshot's index, because raft rejects new entries if
// it cannot look up the term of the preceding one. For the same reason the no-op is never sent to a
// follower: its own predecessor is missing.
func alignLog(log raft.LogStore, applied uint64, snapshot raft.SnapshotMeta) error {
	if applied+1 >= snapshot.Index {
		return nil
	}
	var entry raft.Log
	if err := log.GetLog(snapshot.Index, &entry); err == nil && entry.Term == snapshot.Term {
		return nil
	}

	if err := log.DeleteRange(applied+1, snapshot.Index); err != nil {
		return err
	}
	return log.StoreLog(&raft.Log{Index: snapshot.Index, Term: snapshot.Term, Type: raft.LogNoop})
}
