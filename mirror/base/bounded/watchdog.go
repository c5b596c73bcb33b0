package bounded

import (
	"io"
	"sync"
	"time"
)

// Watchdog notices a transfer that stalls. Its clock runs only while the caller waits for the other
// host, so a slow disk or a rate limit on this side is no stall. It is safe for concurrent use.
type Watchdog struct {
	period   time.Duration
	minBytes int
	timer    *time.Timer

	mu      sync.Mutex    // guards the fields below
	resumed time.Time     // the time of the last Resume
	waited  time.Duration // the used part of the period
	moved   int           // the bytes of this period
	stopped bool
}

// NewWatchdog returns a paused Watchdog. If fewer than minBytes move in a period of waiting, it
// calls onStall, which must end the transfer. With a minBytes of 1, only silence is a stall.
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
