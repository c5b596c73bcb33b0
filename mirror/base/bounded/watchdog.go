package bounded

import (
	"io"
	"sync"
	"time"
)

// Watchdog detects a stalled transfer. Its timer runs only while the caller waits for the remote
// host, so a slow local disk or rate limit is not mistaken for a stall. It is safe for concurrent
// use.
type Watchdog struct {
	period   time.Duration
	minBytes int
	timer    *time.Timer

	mu          sync.Mutex    // guards the fields below
	resumedAt   time.Time     // the time of the last Resume
	waited      time.Duration // time spent waiting in the current period
	transferred int           // bytes transferred in the current period
	stopped     bool
}

// NewWatchdog returns a paused Watchdog. If fewer than minBytes are transferred during one period
// of waiting, it calls onStall, which must abort the transfer. With a minBytes of 1, it acts as an
// idle timeout.
func NewWatchdog(period time.Duration, minBytes int, onStall func()) *Watchdog {
	// A timer cannot be created in the stopped state, so start it with an arbitrary delay.
	timer := time.AfterFunc(time.Hour, onStall)
	timer.Stop()
	return &Watchdog{period: period, minBytes: minBytes, timer: timer}
}

// Read calls r.Read, and runs the stall timer for the duration of that call.
func (w *Watchdog) Read(r io.Reader, p []byte) (int, error) {
	w.Resume()
	n, err := r.Read(p)
	w.Pause(n)
	return n, err
}

// Resume starts or continues the stall timer. Call it before waiting for the remote host.
func (w *Watchdog) Resume() {
	w.mu.Lock()
	defer w.mu.Unlock()

	if !w.stopped {
		w.resumedAt = time.Now()
		w.timer.Reset(w.period - w.waited)
	}
}

// Pause suspends the stall timer when the caller stops waiting for the remote host. n is the number
// of bytes transferred since [Watchdog.Resume]. Once these add up to minBytes, the transfer has
// made enough progress, and the timer starts over with a full period.
func (w *Watchdog) Pause(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.timer.Stop()
	w.waited += time.Since(w.resumedAt)
	w.transferred += n

	if w.transferred >= w.minBytes {
		w.waited, w.transferred = 0, 0
	}
}

// Stop disables the stall timer permanently, so that later calls to Resume have no effect. There is
// no need to call Stop on a paused Watchdog that will not be resumed.
func (w *Watchdog) Stop() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.stopped = true
	w.timer.Stop()
}
