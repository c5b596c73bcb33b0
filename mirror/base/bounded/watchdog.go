package bounded

import (
	"io"
	"sync"
	"time"
)

// Watchdog detects a stalled transfer. Its clock runs only while the caller waits for the remote
// host, so a slow local disk or rate limit does not trigger it. It is safe for concurrent use.
type Watchdog struct {
	period   time.Duration
	minBytes int
	timer    *time.Timer

	mu      sync.Mutex    // guards the fields below
	resumed time.Time     // the time of the last Resume
	waited  time.Duration // time spent waiting in the current period
	moved   int           // bytes transferred in the current period
	stopped bool
}

// NewWatchdog returns a paused Watchdog. If fewer than minBytes are transferred during one period
// of waiting, it calls onStall, which must abort the transfer. With a minBytes of 1, it acts as an
// idle timeout.
func NewWatchdog(period time.Duration, minBytes int, onStall func()) *Watchdog {
	timer := time.AfterFunc(time.Hour, onStall)
	timer.Stop()
	return &Watchdog{period: period, minBytes: minBytes, timer: timer}
}

// Read calls r.Read with the clock running.
func (w *Watchdog) Read(r io.Reader, p []byte) (int, error) {
	w.Resume()
	n, err := r.Read(p)
	w.Pause(n)
	return n, err
}

// Resume starts the clock.
func (w *Watchdog) Resume() {
	w.mu.Lock()
	defer w.mu.Unlock()

	if !w.stopped {
		w.resumed = time.Now()
		w.timer.Reset(w.period - w.waited)
	}
}

// Pause stops the clock, and counts the bytes that have moved since Resume.
func (w *Watchdog) Pause(moved int) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.timer.Stop()
	w.waited += time.Since(w.resumed)
	w.moved += moved

	if w.moved >= w.minBytes {
		w.waited, w.moved = 0, 0
	}
}

// Stop stops the clock permanently. A Watchdog that stays paused needs no Stop.
func (w *Watchdog) Stop() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.stopped = true
	w.timer.Stop()
}
