package raftadapter

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// The constants below limit the memory that log entries use. raft limits only the number of
// entries, whose size ranges from 200 bytes to 512 KiB. It lets up to 8192 entries wait to be
// applied, which can use 1.9 GB on a follower that is catching up with a bulk import.

const (
	// maxBacklog is the total size of unapplied entries above which a follower stops appending to
	// its log.
	maxBacklog = 16 << 20
	// maxRecentBytes limits the cache of recent log entries, which raft reads in order to apply
	// them and send them to followers.
	maxRecentBytes   = 16 << 20
	maxRecentEntries = 512
)

// RecentLog wraps a log store and caches its newest entries. On a follower it also limits the
// backlog, which consists of the entries that are committed but not yet applied. Appends block
// while the backlog is too large.
type RecentLog struct {
	raft.LogStore
	// CommitIndex returns the commit index on a follower. On the leader it returns 0, so that
	// appends there never block.
	CommitIndex func() uint64
	LastApplied func() uint64 // index of the last applied entry
	// NextApplied returns a channel that is closed when more entries have been applied.
	NextApplied func() <-chan struct{}
	Shutdown    <-chan struct{} // closed once raft has been told to shut down

	mu         sync.Mutex
	cache      []*raft.Log // the cached entries, contiguous and oldest first; guarded by mu
	cacheBytes int         // total size of the cached entries; guarded by mu
	// unapplied holds the sizes of the entries that may not have been applied yet, oldest first. It
	// is guarded by mu.
	unapplied []entrySize
}

type entrySize struct {
	index uint64
	bytes int
}

func (s *RecentLog) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. It blocks raft's main goroutine while the backlog is too
// large. The [inbox] keeps answering heartbeats during that time.
func (s *RecentLog) StoreLogs(ls []*raft.Log) error {
	if err := s.awaitSmallBacklog(); err != nil {
		return err
	}
	if err := s.LogStore.StoreLogs(ls); err != nil {
		return err
	}
	s.addToCache(ls)
	return nil
}

// awaitSmallBacklog blocks until the backlog is within the limit or raft shuts down.
func (s *RecentLog) awaitSmallBacklog() error {
	for {
		applied := s.NextApplied()
		if s.backlog() <= maxBacklog {
			return nil
		}

		select {
		case <-applied:
		case <-s.Shutdown:
			return raft.ErrRaftShutdown
		}
	}
}

// addToCache caches newly stored entries and records their sizes. It evicts the oldest entries if
// the cache grows too large.
func (s *RecentLog) addToCache(ls []*raft.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.forgetFrom(ls[0].Index)
	if n := len(s.cache); n > 0 && s.cache[n-1].Index+1 != ls[0].Index {
		// The cache must not contain a gap, so start over.
		s.cache = nil
		s.cacheBytes = 0
	}

	for _, l := range ls {
		// Cache a copy. On the leader, l points into raft's future, so keeping the pointer would
		// keep the future and all its results in memory.
		entry := *l
		s.cache = append(s.cache, &entry)
		s.cacheBytes += len(l.Data)
		s.unapplied = append(s.unapplied, entrySize{index: l.Index, bytes: len(l.Data)})
	}

	evicted := 0
	for s.cacheBytes > maxRecentBytes || len(s.cache)-evicted > maxRecentEntries {
		s.cacheBytes -= len(s.cache[evicted].Data)
		evicted++
	}
	s.cache = slices.Delete(s.cache, 0, evicted)
}

// backlog returns the total size of the entries that are committed but not yet applied.
func (s *RecentLog) backlog() (bytes int) {
	committed := s.CommitIndex()
	lastApplied := s.LastApplied()
	s.mu.Lock()
	defer s.mu.Unlock()

	applied := 0
	for applied < len(s.unapplied) && s.unapplied[applied].index <= lastApplied {
		applied++
	}
	s.unapplied = slices.Delete(s.unapplied, 0, applied)

	for _, w := range s.unapplied {
		if w.index <= committed {
			bytes += w.bytes
		}
	}
	return bytes
}

// forgetFrom forgets all entries at or after index. The caller must hold mu.
func (s *RecentLog) forgetFrom(index uint64) {
	for n := len(s.cache); n > 0 && s.cache[n-1].Index >= index; n-- {
		s.cacheBytes -= len(s.cache[n-1].Data)
		s.cache = slices.Delete(s.cache, n-1, n)
	}
	for n := len(s.unapplied); n > 0 && s.unapplied[n-1].index >= index; n-- {
		s.unapplied = s.unapplied[:n-1]
	}
}

// GetLog implements raft.LogStore.
func (s *RecentLog) GetLog(index uint64, l *raft.Log) error {
	s.mu.Lock()
	if len(s.cache) > 0 && index >= s.cache[0].Index && index <= s.cache[len(s.cache)-1].Index {
		*l = *s.cache[index-s.cache[0].Index]
		s.mu.Unlock()
		return nil
	}
	s.mu.Unlock()
	return s.LogStore.GetLog(index, l)
}

// DeleteRange implements raft.LogStore.
func (s *RecentLog) DeleteRange(min, max uint64) error {
	s.mu.Lock()
	s.cache = nil
	s.cacheBytes = 0
	s.mu.Unlock()
	return s.LogStore.DeleteRange(min, max)
}
