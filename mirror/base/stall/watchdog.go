package stall

import (
	"context"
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

// WatchBody returns a response body whose reads fail if it stalls. ctx and cancel belong to its
// request, which a stall or Close cancels. A canceled read returns the cause.
func WatchBody(ctx context.Context, cancel context.CancelCauseFunc, body io.ReadCloser,
	silence time.Duration) io.ReadCloser {
	return &watchedBody{ctx: ctx, cancel: cancel, body: body, watchdog: NewWatchdog(silence, cancel)}
}

type watchedBody struct {
	ctx      context.Context
	cancel   context.CancelCauseFunc
	body     io.ReadCloser
	watchdog *Watchdog
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.watchdog.Resume()
	n, err := b.body.Read(p)
	b.watchdog.Pause(n)

	if err != nil && err != io.EOF && b.ctx.Err() != nil {
		err = context.Cause(b.ctx)
	}
	return n, err
}

func (b *watchedBody) Close() error {
	defer b.cancel(nil)
	b.watchdog.Stop()
	return b.body.Close()
}
