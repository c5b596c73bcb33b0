package replicate

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"sync/atomic"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/disk/fault"
	"modmirror/replicate/catalog"
)

func logDir(dir string) string  { return filepath.Join(dir, "raft") }
func logPath(dir string) string { return filepath.Join(logDir(dir), "raft.db") }

// logOptions returns bbolt's options for the log. Unlike the catalog, the log does not persist its
// freelist, because compaction frees many pages and each commit would rewrite the long list. bbolt
// instead rebuilds the list on open by scanning the file, which is small enough for that.
func logOptions() *bbolt.Options {
	opt := *bbolt.DefaultOptions
	opt.Timeout = catalog.LockWait
	opt.NoFreelistSync = true
	opt.FreelistType = bbolt.FreelistMapType
	return &opt
}

// openLog opens an existing, intact log. It never creates one, because an empty log would forget
// the node's term and vote.
func openLog(path string) (store *sealedLog, err error) {
	err = catalog.LookInto(path, *logOptions(), func(tx *bbolt.Tx) error {
		if err := catalog.CheckPages(path); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		for _, name := range []string{"logs", "conf"} {
			if tx.Bucket([]byte(name)) == nil {
				return fmt.Errorf("%s is not a raft log: it lacks the bucket %q", path, name)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	return newLog(path, false)
}

// newLog opens the log at path without checks. Unless readOnly is set, it initializes an empty
// file.
func newLog(path string, readOnly bool) (*sealedLog, error) {
	opt := logOptions()
	opt.ReadOnly = readOnly
	return newLogWith(path, opt)
}

func newLogWith(path string, opt *bbolt.Options) (*sealedLog, error) {
	bolt, err := safely(func() (*raftboltdb.BoltStore, error) {
		return raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: opt, NoSync: opt.NoSync})
	})
	if err != nil {
		return nil, catalog.BoltError(path, err)
	}
	return &sealedLog{bolt}, nil
}

// createLog creates the log at path, unless it exists. If servers is not empty, it writes the first
// entry of a new cluster. The file is renamed into place only afterwards, because raft cannot
// recover from a log that has a term but lacks that entry.
func createLog(path string, conf *raft.Config, trans raft.Transport, servers []raft.Server) error {
	return disk.Create(path, func(tmp string) error {
		opt := logOptions()
		opt.NoSync = true // disk.Create fsyncs the file before renaming it into place
		store, err := newLogWith(tmp, opt)
		if err != nil {
			return err
		}

		err = store.Set(keyNode, []byte(conf.LocalID))
		if err == nil && len(servers) > 0 {
			members := raft.Configuration{Servers: servers}
			err = raft.BootstrapCluster(conf, store, store, raft.NewDiscardSnapshotStore(), trans, members)
		}
		return errors.Join(err, store.Close())
	})
}

// logBackend is raft's storage, without snapshots.
type logBackend interface {
	raft.LogStore
	raft.StableStore
}

// logStore permanently stops writing at the first failure of its backend. raft alone would
// continue: a leader would step down and might be reelected, and a follower would be wrong about
// its last entry.
//
// A full disk is left to raft, because nothing was written. If this node is the only voter, it is
// elected again and again, until there is space for the first entry of its term.
type logStore struct {
	logBackend
	guard *diskGuard
	ended <-chan struct{} // closed once raft has been told to shut down; may be nil

	running atomic.Bool // raft has started
	// truncated is true if entries were deleted from the end of the log and none have been appended
	// since.
	truncated atomic.Bool
	// voteTerm holds the term of a vote until [logStore.Set] writes it to disk. Only raft's main
	// goroutine accesses it.
	voteTerm uint64
}

// GetLog reads an entry. A damaged entry stops the node's writes, because it can be neither applied
// nor sent. raft would panic if it got the error, so GetLog exits the calling goroutine instead, as
// SetUint64 does.
func (s *logStore) GetLog(index uint64, l *raft.Log) error {
	err := s.logBackend.GetLog(index, l)
	if !errors.Is(err, artifact.ErrDamaged) {
		return err
	}
	if s.running.Load() {
		s.guard.fail(fmt.Errorf("%w; %s", err, restoreAdvice))
		runtime.Goexit()
	}
	return err
}

func (s *logStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

const appending = "append to the raft log"

// StoreLogs appends entries. A full disk is normally a temporary error, but right after a
// truncation it is treated as a disk fault. If that append fails, raft believes that the follower
// still has the deleted entries.
func (s *logStore) StoreLogs(ls []*raft.Log) error {
	err := s.guard.write(appending, func() error {
		if err := fault.Error(fault.LogStore); err != nil {
			return err
		}
		return s.logBackend.StoreLogs(ls)
	})

	switch {
	case err == nil:
		fault.Point(fault.LogStored)
		s.truncated.Store(false)
		s.guard.Resume(appending)
	case errors.Is(err, errFull) && s.truncated.Load():
		s.guard.fail(fmt.Errorf("%w, after entries were deleted", err))
		return s.guard.Failed()
	case errors.Is(err, errFull):
		s.guard.Pause(appending, err)
	}
	return err
}

func (s *logStore) DeleteRange(min, max uint64) error {
	last, err := s.LastIndex()
	if err != nil {
		return err
	}

	err = s.guard.write("cut the raft log", func() error { return s.logBackend.DeleteRange(min, max) })
	if err == nil && max >= last {
		s.truncated.Store(true)
	}
	return err
}

// Set implements raft.StableStore.
//
// raft saves a vote in two steps, first the term and then the candidate. After a crash between
// them, the node would appear to have voted for the previous candidate in the new term, however
// outdated that candidate's log is (hashicorp/raft#661). So SetUint64 holds the term back, and Set
// writes it after the candidate. A new candidate paired with an old term is harmless, because raft
// refuses vote requests for old terms.
func (s *logStore) Set(k, v []byte) error {
	err := s.guard.write("write term or vote", func() error {
		if err := fault.Error(fault.VoteStore); err != nil {
			return err
		}
		if err := s.logBackend.Set(k, v); err != nil || !bytes.Equal(k, keyVoteFor) {
			return err
		}
		return s.logBackend.SetUint64(keyVoteTerm, s.voteTerm)
	})
	if err == nil {
		fault.Point(fault.VoteStored)
	}
	return err
}

// SetUint64 implements raft.StableStore. raft panics if it cannot save its term, and the crashed
// process could no longer serve reads. So SetUint64 waits for disk space instead of failing. After
// a disk fault or at shutdown it exits the calling goroutine, which is raft's main one, and
// superviseRaft stops the others.
//
// An unchanged term is not rewritten, so that the node can start on a full disk.
func (s *logStore) SetUint64(k []byte, v uint64) error {
	if bytes.Equal(k, keyVoteTerm) {
		// Do not write the vote's term yet. For crash safety, [logStore.Set] writes it after the
		// candidate.
		s.voteTerm = v
		return s.guard.Failed()
	}

	write := func() error { return s.logBackend.SetUint64(k, v) }
	if !bytes.Equal(k, keyCurrentTerm) {
		return s.guard.write("write term or vote", write)
	}

	if have, err := s.GetUint64(k); err == nil && have >= v {
		return nil
	}
	if !s.running.Load() {
		return s.guard.write("write term or vote", write)
	}

	err := s.guard.writeRetrying("write the term", s.ended, write)
	if err != nil {
		runtime.Goexit()
	}
	return nil
}
