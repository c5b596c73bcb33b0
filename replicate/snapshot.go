package replicate

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

// snapshotStore implements raft.SnapshotStore. It keeps no separate snapshot files, because the
// catalog file already contains the complete state. HashiCorp Vault's storage uses the same design.
//
//   - At startup, List reports the catalog's index, term and configuration, so raft replays the
//     log from that index.
//   - Taking a snapshot only updates the catalog's metadata.
//   - Sending a snapshot to a follower streams the catalog file in one read transaction.
//   - A snapshot from the leader is written to a temporary file and verified. [fsm.Restore] then
//     replaces the catalog with that file.
type snapshotStore struct {
	catalog *catalog.DB
	guard   *diskGuard
	sends   task.Semaphore // limits the number of snapshots being sent at once

	fsync func(*os.File) error // (*os.File).Sync, unless a test replaces it

	mu      sync.Mutex
	pending *receivedSnapshot // the verified snapshot that is waiting for Restore; guarded by mu
}

// maxSends limits how many snapshots are sent concurrently. Each holds a read transaction open,
// which prevents bbolt from reusing freed pages.
const maxSends = 2

// The ids by which raft refers to snapshots.
const (
	liveID     = "catalog"   // this node's current catalog
	receivedID = "installed" // the file received from the leader
)

func newSnapshotStore(c *catalog.DB, guard *diskGuard) *snapshotStore {
	return &snapshotStore{catalog: c, guard: guard, sends: make(task.Semaphore, maxSends), fsync: (*os.File).Sync}
}

// List returns the catalog's snapshot, or none before the first entry is applied.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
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

// Open returns a snapshot and its metadata. If id is receivedID, the snapshot is the file received
// from the leader, which raft passes to [fsm.Restore]. Otherwise it is a stream of the current
// catalog, read in the same transaction as the metadata so that the two match.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if id == receivedID {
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
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64,
	conf raft.Configuration, confIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if version != raft.SnapshotVersionMax {
		return nil, fmt.Errorf("snapshot version %d is not supported", version)
	}

	meta := raft.SnapshotMeta{
		Version:            version,
		ID:                 receivedID,
		Index:              index,
		Term:               term,
		Configuration:      conf,
		ConfigurationIndex: confIndex,
	}
	return &snapshotSink{store: s, meta: meta}, nil
}

// recordLocal advances the catalog's index to match a local snapshot. The snapshot's index can be
// higher, because raft also counts barriers and no-ops, which are never applied to the catalog.
// Without this, a restart would try to replay those entries after compaction has deleted them.
func (s *snapshotStore) recordLocal(meta raft.SnapshotMeta) error {
	return s.guard.Write("note a snapshot in the catalog", func() error {
		return s.catalog.Update(func(st catalog.Tx) error { return st.AdvanceTo(meta) })
	})
}

// receivedSnapshot is a catalog file that was received from the leader and verified, and is ready
// for [fsm.Restore].
type receivedSnapshot struct {
	path       string
	meta       raft.SnapshotMeta
	verifyTime time.Duration // time spent verifying the file
}

// Read is never called, because Restore renames the file.
func (*receivedSnapshot) Read([]byte) (int, error) { return 0, io.EOF }

// Close removes the file, unless Restore has already renamed it.
func (in *receivedSnapshot) Close() error {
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
// are deleted.
//
// A no-op entry is then stored at the snapshot's index as a placeholder. raft needs it because it
// accepts or sends an entry only if it can look up the term of the preceding entry. The entry
// before the placeholder has been deleted, so raft can never send the placeholder to a follower.
func alignLog(store raft.LogStore, applied uint64, snapshot raft.SnapshotMeta) error {
	if applied+1 >= snapshot.Index {
		return nil
	}
	var entry raft.Log
	if err := store.GetLog(snapshot.Index, &entry); err == nil && entry.Term == snapshot.Term {
		return nil
	}

	if err := store.DeleteRange(applied+1, snapshot.Index); err != nil {
		return err
	}
	return store.StoreLog(&raft.Log{Index: snapshot.Index, Term: snapshot.Term, Type: raft.LogNoop})
}
