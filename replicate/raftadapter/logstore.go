package raftadapter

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

// Backend is raft's storage for log entries, the current term and the vote.
type Backend interface {
	raft.LogStore
	raft.StableStore
}

// Keys under which raft stores its term and vote.
var (
	KeyCurrentTerm = []byte("CurrentTerm")
	KeyVoteTerm    = []byte("LastVoteTerm")
	KeyVoteFor     = []byte("LastVoteCand")
)

// Disk guards the writes of a node. After a disk fault, it must refuse all of them.
type Disk interface {
	// Write calls write. An error is a disk fault, unless it matches [artifact.ErrNoSpace].
	Write(what string, write func() error) error
	// WriteRetrying is like Write, but waits for disk space until shutdown is closed.
	WriteRetrying(what string, shutdown <-chan struct{}, write func() error) error

	StopWrites(fault error) // records a disk fault
	Failed() error          // returns the disk fault, or nil

	Pause(what string, reason error) // records that a write lacks disk space
	Resume(what string)              // records that the write has succeeded
}

// LogStore wraps raft's storage, and permanently stops all writes after the first disk fault. raft
// by itself would carry on after a failed write. A leader would step down but could be reelected,
// and a follower could be mistaken about which entries are on its disk.
//
// A full disk is not a fault, because the failed write has changed nothing. raft gets the error and
// handles it as usual, so a leader steps down. If that leader is the only voter, it keeps being
// reelected until there is space for the first entry of its term. Otherwise see [candidacy].
type LogStore struct {
	Backend
	Disk         Disk
	DamageAdvice string          // tells the operator what to do about a damaged entry
	Shutdown     <-chan struct{} // closed once raft has been told to shut down; may be nil
	// OnAppend, if set, is told after each append whether the disk had room.
	OnAppend func(hadRoom bool)

	running atomic.Bool // raft has started
	// truncated is true if entries were deleted from the end of the log and none have been appended
	// since.
	truncated atomic.Bool
	// voteTerm holds the term of a vote until [LogStore.Set] writes it to disk. Only raft's main
	// goroutine accesses it.
	voteTerm uint64
}

// SetRunning records that raft has started. From then on, a method exits its goroutine instead of
// returning an error that raft would panic on.
func (s *LogStore) SetRunning() { s.running.Store(true) }

// GetLog reads an entry. A damaged entry stops the node's writes, because it can be neither applied
// nor sent. raft would panic if it got the error, so GetLog exits the calling goroutine instead, as
// [LogStore.setCurrentTerm] does.
func (s *LogStore) GetLog(index uint64, l *raft.Log) error {
	err := s.Backend.GetLog(index, l)
	if !errors.Is(err, artifact.ErrDamaged) {
		return err
	}
	if s.running.Load() {
		s.Disk.StopWrites(fmt.Errorf("%w; %s", err, s.DamageAdvice))
		runtime.Goexit()
	}
	return err
}

func (s *LogStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// opAppend names the append operation in errors and in calls to the disk guard.
const opAppend = "append to the raft log"

// StoreLogs appends entries. A full disk is normally a temporary error, but it is treated as a disk
// fault if entries have just been deleted from the end of the log. raft updates its cached last
// index only after a successful append, so it would keep assuming that the deleted entries exist.
func (s *LogStore) StoreLogs(ls []*raft.Log) error {
	err := s.Disk.Write(opAppend, func() error {
		if err := fault.Error(fault.LogStore); err != nil {
			return err
		}
		return s.Backend.StoreLogs(ls)
	})

	switch {
	case err == nil:
		fault.Point(fault.LogStored)
		s.truncated.Store(false)
		s.Disk.Resume(opAppend)
	case errors.Is(err, artifact.ErrNoSpace) && s.truncated.Load():
		s.Disk.StopWrites(fmt.Errorf("%w, after entries were deleted", err))
		return s.Disk.Failed()
	case errors.Is(err, artifact.ErrNoSpace):
		s.Disk.Pause(opAppend, err)
	}

	if s.OnAppend != nil && s.Disk.Failed() == nil {
		s.OnAppend(err == nil)
	}
	return err
}

// DeleteRange implements raft.LogStore.
func (s *LogStore) DeleteRange(min, max uint64) error {
	last, err := s.LastIndex()
	if err != nil {
		return err
	}

	err = s.Disk.Write("truncate the raft log", func() error { return s.Backend.DeleteRange(min, max) })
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
func (s *LogStore) Set(k, v []byte) error {
	err := s.Disk.Write("write term or vote", func() error {
		if err := fault.Error(fault.VoteStore); err != nil {
			return err
		}
		if err := s.Backend.Set(k, v); err != nil {
			return err
		}
		if bytes.Equal(k, KeyVoteFor) {
			return s.Backend.SetUint64(KeyVoteTerm, s.voteTerm)
		}
		return nil
	})
	if err == nil {
		fault.Point(fault.VoteStored)
	}
	return err
}

// SetUint64 implements raft.StableStore.
func (s *LogStore) SetUint64(k []byte, v uint64) error {
	switch {
	case bytes.Equal(k, KeyCurrentTerm):
		return s.setCurrentTerm(v)
	case bytes.Equal(k, KeyVoteTerm):
		// Do not write the vote's term yet. For crash safety, [LogStore.Set] writes it after the
		// candidate.
		s.voteTerm = v
		return s.Disk.Failed()
	}
	return s.Disk.Write("write term or vote", func() error { return s.Backend.SetUint64(k, v) })
}

// setCurrentTerm saves raft's current term.
//
// raft panics if it cannot save its term, and a crashed process cannot serve reads. So once raft is
// running, setCurrentTerm never returns an error. On a full disk it waits for space. After a disk
// fault or at shutdown it exits the calling goroutine, which is raft's main goroutine.
// The node then stops the rest of raft.
func (s *LogStore) setCurrentTerm(term uint64) error {
	// Do not rewrite an unchanged term, so that the node can start on a full disk.
	if storedTerm, err := s.GetUint64(KeyCurrentTerm); err == nil && storedTerm >= term {
		return nil
	}

	write := func() error { return s.Backend.SetUint64(KeyCurrentTerm, term) }
	if !s.running.Load() {
		return s.Disk.Write("write term or vote", write)
	}
	if err := s.Disk.WriteRetrying("write the term", s.Shutdown, write); err != nil {
		runtime.Goexit()
	}
	return nil
}
