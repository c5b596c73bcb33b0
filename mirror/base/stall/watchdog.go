package stall

import (
	"io"
	"sync"
	"time"
)

// Watchdog aborts a transfer when it stalls. Its timer runs only while the caller waits for the
// other host. It is safe for concurrent use.
type Watchdog struct {
	timer *time.Timer
	abort func(error)

	mu        sync.Mutex // guards the fields below
	meter     Meter
	resumedAt time.Time
	stopped   bool
}

// NewWatchdog returns a paused Watchdog. After a stall, it calls abort with an [*Error].
func NewWatchdog(silence time.Duration, abort func(error)) *Watchdog {
	w := &Watchdog{abort: abort, meter: Meter{Silence: silence}}

	// A timer cannot be created in the stopped state, so start it with an arbitrary delay.
	w.timer = time.AfterFunc(time.Hour, func() { abort(w.err()) })
	w.timer.Stop()
	return w
}

func (w *Watchdog) err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.meter.Err()
}

// Read calls r.Read, and runs the timer for the duration of that call.
func (w *Watchdog) Read(r io.Reader, p []byte) (int, error) {
	w.Resume()
	n, err := r.Read(p)
	w.Pause(n)
	return n, err
}

// Resume starts or continues the timer. Call it before waiting for the other host.
func (w *Watchdog) Resume() {
	if !w.startTimer() {
		w.abort(w.err())
	}
}

// startTimer returns false if the transfer has stalled already.
func (w *Watchdog) startTimer() bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.resumedAt = time.Now()
	timeout := w.meter.Timeout()
	if timeout > 0 && !w.stopped {
		w.timer.Reset(timeout)
	}
	return timeout > 0 || w.stopped
}

// Pause suspends the timer when the caller stops waiting for the other host. n is the number of
// bytes transferred since [Watchdog.Resume].
func (w *Watchdog) Pause(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.timer.Stop()
	w.meter.Add(int64(n), time.Since(w.resumedAt))
}

// Stop disables the timer permanently, so that later calls to Resume have no effect. There is no
// need to call Stop on a paused Watchdog that will not be resumed.
func (w *Watchdog) Stop() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.stopped = true
	w.timer.Stop()
}
