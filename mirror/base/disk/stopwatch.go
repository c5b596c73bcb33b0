package disk

import (
	"slices"
	"sync"
	"time"
)

// SlowWrite is how long one write, or several long ones together, may take before the disk counts
// as slow. A healthy disk needs that long only for a very large blob.
const SlowWrite = 3 * time.Second

const (
	// longWrite is the duration at which a write counts as long. Storing an artifact takes several
	// writes, so the durations of long writes are added up to decide whether the disk is slow.
	longWrite = time.Second
	slowFor   = 30 * time.Second // how long a disk counts as slow after its last long write
)

// Stopwatch times the writes to one disk, to detect when the disk is slow. The zero value is ready
// to use.
type Stopwatch struct {
	mu          sync.Mutex
	starts      []time.Time   // guarded by mu; start times of the writes in progress, oldest first
	longTotal   time.Duration // guarded by mu; total duration of recent writes that took at least longWrite
	lastLongEnd time.Time     // guarded by mu; when the most recent long write finished
}

// Time calls write and records how long it takes.
func (s *Stopwatch) Time(write func() error) error {
	s.mu.Lock()
	begin := time.Now()
	s.starts = append(s.starts, begin)
	s.mu.Unlock()

	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		i := slices.Index(s.starts, begin)
		s.starts = slices.Delete(s.starts, i, i+1)
		if now := time.Now(); now.Sub(begin) >= longWrite {
			s.longTotal = s.recentTotal(now) + now.Sub(begin)
			s.lastLongEnd = now
		}
	}()

	return write()
}

// Slow returns the total duration of the recent long writes, including the oldest write in progress
// if it is already long. It returns 0 if the total is below [SlowWrite].
func (s *Stopwatch) Slow() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now()
	took := s.recentTotal(now)
	if len(s.starts) > 0 && now.Sub(s.starts[0]) >= longWrite {
		took += now.Sub(s.starts[0])
	}

	if took < SlowWrite {
		return 0
	}
	return took
}

// recentTotal returns the total duration of the recent long writes, or 0 if the last one ended more
// than slowFor ago. The caller holds mu.
func (s *Stopwatch) recentTotal(now time.Time) time.Duration {
	if now.Sub(s.lastLongEnd) >= slowFor {
		return 0
	}
	return s.longTotal
}
