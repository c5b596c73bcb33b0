package disk

import (
	"testing"
	"testing/synctest"
	"time"
)

// A disk is slow from the moment that a write has taken too long, and for a while after it.
func TestStopwatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Stopwatch
		write := func(d time.Duration) { _ = s.Time(func() error { time.Sleep(d); return nil }) }
		for range 10 {
			write(longWrite - time.Millisecond)
		}
		write(SlowWrite - time.Second)
		if d := s.Slow(); d != 0 {
			t.Errorf("after a write of 2 s the disk is slow: %v", d)
		}
		write(longWrite)
		if d := s.Slow(); d != 3*time.Second {
			t.Errorf("Slow() = %v after writes of 2 s and 1 s", d)
		}
		time.Sleep(slowFor)
		go write(20 * time.Second)
		time.Sleep(time.Second)
		write(longWrite / 2) // a fast write during the slow one
		time.Sleep(longWrite / 2)
		if d := s.Slow(); d != 0 {
			t.Errorf("after 2 s of a write the disk is slow: %v", d)
		}
		time.Sleep(2 * time.Second)
		if d := s.Slow(); d != 4*time.Second {
			t.Errorf("Slow() = %v during a write that began 4 s ago", d)
		}
		time.Sleep(20 * time.Second)
		if d := s.Slow(); d != 20*time.Second {
			t.Errorf("Slow() = %v after a write of 20 s", d)
		}
		time.Sleep(slowFor)
		if d := s.Slow(); d != 0 {
			t.Errorf("Slow() = %v long after the last slow write", d)
		}
	})
}
