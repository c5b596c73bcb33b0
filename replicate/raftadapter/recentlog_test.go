package raftadapter

import (
	"bytes"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

func entryLog(index uint64, data string) *raft.Log {
	return &raft.Log{Index: index, Term: 1, Data: []byte(data)}
}

// A follower accepts no more entries while its unapplied ones exceed a number of bytes, because
// they are in memory.
func TestBacklogIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var committed, done atomic.Uint64
		applied := make(chan struct{})
		ended := make(chan struct{})
		s := &RecentLog{LogStore: raft.NewInmemStore(), CommitIndex: committed.Load, LastApplied: done.Load,
			NextApplied: func() <-chan struct{} { return applied }, Shutdown: ended}
		large := string(make([]byte, maxBacklog*8/10))
		if err := s.StoreLogs([]*raft.Log{entryLog(1, large), entryLog(2, large), entryLog(3, large)}); err != nil {
			t.Fatal(err)
		}
		committed.Store(2)
		var stored atomic.Uint64
		store := func(index uint64) {
			if err := s.StoreLog(entryLog(index, "x")); err == nil {
				stored.Store(index)
			}
		}
		go store(4)
		if synctest.Wait(); stored.Load() != 0 {
			t.Error("a follower takes more while 160% of the limit wait")
		}
		done.Store(1)
		applied <- struct{}{}
		if synctest.Wait(); stored.Load() != 4 {
			t.Error("a follower takes nothing although only 80% of the limit wait")
		}
		committed.Store(4)
		go store(5)
		synctest.Wait()
		close(ended)
		if synctest.Wait(); stored.Load() != 4 {
			t.Error("an entry is stored after raft was told to end")
		}
	})
}

// The cache matches the log on disk, also after entries were replaced, and is bounded in bytes.
func TestRecentLog(t *testing.T) {
	t.Parallel()
	zero := func() uint64 { return 0 }
	disk := raft.NewInmemStore()
	s := &RecentLog{LogStore: disk, CommitIndex: zero, LastApplied: zero, NextApplied: func() <-chan struct{} { return nil }}
	check := func(index uint64, want string) {
		t.Helper()
		var a, b raft.Log
		if err := s.GetLog(index, &a); err != nil || string(a.Data) != want {
			t.Errorf("GetLog(%d) = %q, %v, want %q", index, a.Data, err, want)
		}
		if err := disk.GetLog(index, &b); err != nil || !bytes.Equal(a.Data, b.Data) {
			t.Errorf("on disk entry %d is %q, %v", index, b.Data, err)
		}
	}
	if err := s.StoreLogs([]*raft.Log{entryLog(1, "a"), entryLog(2, "b"), entryLog(3, "c")}); err != nil {
		t.Fatal(err)
	}
	if err := s.DeleteRange(2, 3); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLogs([]*raft.Log{entryLog(2, "B"), entryLog(3, "C")}); err != nil {
		t.Fatal(err)
	}
	check(1, "a")
	check(2, "B")
	check(3, "C")
	if err := s.GetLog(4, &raft.Log{}); err != raft.ErrLogNotFound {
		t.Errorf("GetLog behind the last: %v", err)
	}
	large := string(make([]byte, maxRecentBytes/2))
	for i := uint64(4); i < 8; i++ {
		if err := s.StoreLog(entryLog(i, large)); err != nil {
			t.Fatal(err)
		}
		check(i, large)
	}
	check(3, "C")
	if s.cacheBytes > maxRecentBytes || len(s.cache) != 2 {
		t.Errorf("%d entries of %d bytes are in memory, of %d that may", len(s.cache), s.cacheBytes, maxRecentBytes)
	}
}
