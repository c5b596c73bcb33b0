package replicate

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// The memory used by log entries is limited by total size, because an entry ranges from 200 bytes
// to 512 KiB. raft limits only their number: up to 8192 can be waiting for Apply, which can take
// 1.9 GB on a follower that replays an import.

const (
	// maxBacklog is the total size of unapplied entries above which a follower stops appending to
	// its log.
	maxBacklog = 16 << 20
	// maxRecentBytes limits the cache of recent log entries, which raft reads in order to apply
	// them and send them to followers.
	maxRecentBytes   = 16 << 20
	maxRecentEntries = 512
	maxApplying      = 4 << 20 // maximum total size of the entries applied in one transaction
)

// recentLog caches the newest entries of a log, and blocks a follower's appends while Apply is
// behind.
type recentLog struct {
	raft.LogStore
	limit int // backlog size in bytes above which appends block; normally maxBacklog
	// committed returns the commit index on a follower. On the leader it returns 0, so that appends
	// there never block.
	committed func() uint64
	done      func() uint64 // index of the last applied entry
	// applied signals that more entries have been applied, so that a blocked append can check the
	// backlog again.
	applied *broadcast
	ended   <-chan struct{} // closed once raft has been told to shut down

	mu     sync.Mutex
	recent []*raft.Log // the cached entries, contiguous and oldest first; guarded by mu
	bytes  int         // total size of the cached entries; guarded by mu
	// waiting holds the sizes of the entries that may not have been applied yet, oldest first. It
	// is guarded by mu.
	waiting []entrySize
}

type entrySize struct {
	index uint64
	bytes int
}

func (s *recentLog) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. It blocks raft's main goroutine while the backlog is too
// large. The [inbox] keeps answering heartbeats during that time.
func (s *recentLog) StoreLogs(ls []*raft.Log) error {
	for applied := s.applied.wait(); s.backlog() > s.limit; applied = s.applied.wait() {
		select {
		case <-applied:
		case <-s.ended:
			return raft.ErrRaftShutdown
		}
	}

	if err := s.LogStore.StoreLogs(ls); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.cut(ls[0].Index)
	if n := len(s.recent); n > 0 && s.recent[n-1].Index+1 != ls[0].Index {
		s.recent, s.bytes = nil, 0
	}
	for _, l := range ls {
		// Cache a copy. On the leader, l points into raft's future, so keeping the pointer would
		// keep the future and all its results in memory.
		entry := *l
		s.recent = append(s.recent, &entry)
		s.bytes += len(l.Data)
		s.waiting = append(s.waiting, entrySize{l.Index, len(l.Data)})
	}

	old := 0
	for ; s.bytes > maxRecentBytes || len(s.recent)-old > maxRecentEntries; old++ {
		s.bytes -= len(s.recent[old].Data)
	}
	s.recent = slices.Delete(s.recent, 0, old)
	return nil
}

// backlog returns the total size of the entries that are committed but not yet applied.
func (s *recentLog) backlog() (bytes int) {
	committed, done := s.committed(), s.done()
	s.mu.Lock()
	defer s.mu.Unlock()

	old := 0
	for old < len(s.waiting) && s.waiting[old].index <= done {
		old++
	}
	s.waiting = slices.Delete(s.waiting, 0, old)

	for _, w := range s.waiting {
		if w.index <= committed {
			bytes += w.bytes
		}
	}
	return bytes
}

// cut forgets all entries at or after index. The caller must hold mu.
func (s *recentLog) cut(index uint64) {
	for n := len(s.recent); n > 0 && s.recent[n-1].Index >= index; n-- {
		s.bytes -= len(s.recent[n-1].Data)
		s.recent = slices.Delete(s.recent, n-1, n)
	}
	for n := len(s.waiting); n > 0 && s.waiting[n-1].index >= index; n-- {
		s.waiting = s.waiting[:n-1]
	}
}

func (s *recentLog) GetLog(index uint64, l *raft.Log) error {
	s.mu.Lock()
	if len(s.recent) > 0 && index >= s.recent[0].Index && index <= s.recent[len(s.recent)-1].Index {
		*l = *s.recent[index-s.recent[0].Index]
		s.mu.Unlock()
		return nil
	}
	s.mu.Unlock()
	return s.LogStore.GetLog(index, l)
}

func (s *recentLog) DeleteRange(min, max uint64) error {
	s.mu.Lock()
	s.recent, s.bytes = nil, 0
	s.mu.Unlock()
	return s.LogStore.DeleteRange(min, max)
}
