package replicate

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/replicate/raftadapter"
)

func TestStoredTermNeverFalls(t *testing.T) {
	t.Parallel()
	s := &raftadapter.LogStore{Backend: raft.NewInmemStore(), Disk: newDiskGuard("", time.Minute)}
	s.SetRunning()
	if err := errors.Join(s.SetUint64(raftadapter.KeyCurrentTerm, 8), s.SetUint64(raftadapter.KeyCurrentTerm, 7)); err != nil {
		t.Fatal(err)
	}
	if got, err := s.GetUint64(raftadapter.KeyCurrentTerm); got != 8 || err != nil {
		t.Errorf("the stored term is %d, %v; want 8", got, err)
	}
}

// limitedStore fails all writes of term and vote after the first few.
type limitedStore struct {
	logBackend
	writes int
}

func (s *limitedStore) Set(k, v []byte) error {
	if s.writes--; s.writes < 0 {
		return errNoSpace
	}
	return s.logBackend.Set(k, v)
}

func (s *limitedStore) SetUint64(k []byte, v uint64) error {
	if s.writes--; s.writes < 0 {
		return errNoSpace
	}
	return s.logBackend.SetUint64(k, v)
}

// A vote that is interrupted at any write never goes to the candidate of an earlier term.
func TestInterruptedVote(t *testing.T) {
	t.Parallel()
	for writes := range 3 {
		s := &raftadapter.LogStore{Backend: &limitedStore{raft.NewInmemStore(), 2 + writes}, Disk: newDiskGuard("", time.Minute)}
		vote := func(term uint64, candidate string) error { // in raft's order
			if err := s.SetUint64(raftadapter.KeyVoteTerm, term); err != nil {
				return err
			}
			return s.Set(raftadapter.KeyVoteFor, []byte(candidate))
		}
		if err := vote(7, "old"); err != nil {
			t.Fatal(err)
		}
		err := vote(8, "new")
		term, _ := s.GetUint64(raftadapter.KeyVoteTerm)
		candidate, _ := s.Get(raftadapter.KeyVoteFor)
		if term == 8 && !bytes.Equal(candidate, []byte("new")) || (err == nil) != (term == 8) || (err == nil) != (writes == 2) {
			t.Errorf("after %d writes: %v, and the vote of term %d is for %q", writes, err, term, candidate)
		}
	}
}
