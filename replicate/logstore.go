package replicate

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
)

// logBackend is raft's storage for log entries, the current term and the vote.
type logBackend interface {
	raft.LogStore
	raft.StableStore
}

// logStore wraps raft's storage, and permanently stops all writes after the first disk fault. raft
// by itself would carry on after a failed write. A leader would step down but could be reelected,
// and a follower could be mistaken about which entries are on its disk.
//
// A full disk is not a fault, because the failed write has changed nothing. raft gets the error and
// handles it as usual, so a leader steps down. If that leader is the only voter, it keeps being
// reelected until there is space for the first entry of its term. Otherwise see [candidacy].
type logStore struct {
	logBackend
	guard    *diskGuard
	shutdown <-chan struct{} // closed once raft has been told to shut down; may be nil
	// onAppend, if set, is told after each append whether the disk had room.
	onAppend func(hadRoom bool)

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
// [logStore.setCurrentTerm] does.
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

// opAppend names the append operation in errors and in calls to the disk guard.
const opAppend = "append to the raft log"

// StoreLogs appends entries. A full disk is normally a temporary error, but it is treated as a disk
// fault if entries have just been deleted from the end of the log. raft updates its cached last
// index only after a successful append, so it would keep assuming that the deleted entries exist.
func (s *logStore) StoreLogs(ls []*raft.Log) error {
	err := s.guard.write(opAppend, func() error {
		if err := fault.Error(fault.LogStore); err != nil {
			return err
		}
		return s.logBackend.StoreLogs(ls)
	})

	switch {
	case err == nil:
		fault.Point(fault.LogStored)
		s.truncated.Store(false)
		s.guard.Resume(opAppend)
	case errors.Is(err, errFull) && s.truncated.Load():
		s.guard.fail(fmt.Errorf("%w, after entries were deleted", err))
		return s.guard.Failed()
	case errors.Is(err, errFull):
		s.guard.Pause(opAppend, err)
	}

	if s.onAppend != nil && s.guard.Failed() == nil {
		s.onAppend(err == nil)
	}
	return err
}

func (s *logStore) DeleteRange(min, max uint64) error {
	last, err := s.LastIndex()
	if err != nil {
		return err
	}

	err = s.guard.write("truncate the raft log", func() error { return s.logBackend.DeleteRange(min, max) })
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
		if err := s.logBackend.Set(k, v); err != nil {
			return err
		}
		if bytes.Equal(k, keyVoteFor) {
			return s.logBackend.SetUint64(keyVoteTerm, s.voteTerm)
		}
		return nil
	})
	if err == nil {
		fault.Point(fault.VoteStored)
	}
	return err
}

// SetUint64 implements raft.StableStore.
func (s *logStore) SetUint64(k []byte, v uint64) error {
	switch {
	case bytes.Equal(k, keyCurrentTerm):
		return s.setCurrentTerm(v)
	case bytes.Equal(k, keyVoteTerm):
		// Do not write the vote's term yet. For crash safety, [logStore.Set] writes it after the
		// candidate.
		s.voteTerm = v
		return s.guard.Failed()
	}
	return s.guard.write("write term or vote", func() error { return s.logBackend.SetUint64(k, v) })
}

// setCurrentTerm saves raft's current term.
//
// raft panics if it cannot save its term, and a crashed process cannot serve reads. So once raft is
// running, setCurrentTerm never returns an error. On a full disk it waits for space. After a disk
// fault or at shutdown it exits the calling goroutine, which is raft's main goroutine.
// [Node.superviseRaft] then stops the rest of raft.
func (s *logStore) setCurrentTerm(term uint64) error {
	// Do not rewrite an unchanged term, so that the node can start on a full disk.
	if storedTerm, err := s.GetUint64(keyCurrentTerm); err == nil && storedTerm >= term {
		return nil
	}

	write := func() error { return s.logBackend.SetUint64(keyCurrentTerm, term) }
	if !s.running.Load() {
		return s.guard.write("write term or vote", write)
	}
	if err := s.guard.writeRetrying("write the term", s.shutdown, write); err != nil {
		runtime.Goexit()
	}
	return nil
}
