package disk

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
)

// Health is the state of one disk, shared by all parts of a node that write to it.
type Health struct {
	ctx    context.Context // cancelled when the disk fails, with the error as its cause
	cancel context.CancelCauseFunc

	mu      sync.Mutex
	hanging map[*error]bool // guarded by mu; one error per hanging operation
}

// NewHealth returns a Health with no recorded failure.
func NewHealth() *Health {
	h := &Health{hanging: map[*error]bool{}}
	h.ctx, h.cancel = context.WithCancelCause(context.Background())
	return h
}

// Fail marks the disk as failed for the life of the process. It returns the first recorded failure,
// which is err unless the disk had already failed.
func (h *Health) Fail(err error) error {
	h.cancel(err)
	return h.Err()
}

// Err returns why the disk failed, or nil.
func (h *Health) Err() error { return context.Cause(h.ctx) }

// Done returns a channel that is closed when the disk fails.
func (h *Health) Done() <-chan struct{} { return h.ctx.Done() }

// OnFailure calls f once, in its own goroutine, as soon as the disk has failed.
func (h *Health) OnFailure(f func(error)) { context.AfterFunc(h.ctx, func() { f(h.Err()) }) }

// Hanging returns an error that describes a disk operation that is currently stuck. It returns nil
// if there is none, or if the disk has already been marked as failed.
func (h *Health) Hanging() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for hangErr := range h.hanging {
		if h.Err() == nil {
			return *hangErr
		}
	}
	return nil
}

// noteHang records a hanging operation. Call the returned function when the operation finishes.
func (h *Health) noteHang(hangErr error) (end func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hanging[&hangErr] = true

	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.hanging, &hangErr)
	}
}

// Latch stops a component, such as the blob store, from writing when its disk fails or hangs.
//
// A failed operation stops writes permanently, for all components on that disk ([Latch.Share]).
// Retrying is unsafe: the kernel reports a failed fsync only once, and the next one may succeed
// although data is lost.
//
// A hanging operation only pauses writes, which resume if it succeeds. Nodes that share a storage
// system all hang at the same time. If a hang stopped writes permanently, one stall of that system
// would disable all of these nodes.
type Latch struct {
	hangTimeout time.Duration // an operation that takes longer is considered hung
	stopwatch   Stopwatch
	hangs       atomic.Int64 // counts the operations that hung
	// onHangBegin is called when an operation is found to be hanging, and onHangEnd when that
	// operation finally returns. Both may be nil.
	onHangBegin, onHangEnd func()

	mu       sync.Mutex // guards the fields below
	health   *Health
	pauses   map[string]error // the reasons for the active pauses, keyed by name
	pauseErr error            // the reason reported to callers, or nil if writes are not paused
	// writing is cancelled when the disk fails or writes are paused. A new context replaces it when
	// writes resume.
	writing context.Context
	stop    context.CancelCauseFunc // cancels the writing context
}

// NewLatch returns a Latch with its own Health. An operation that takes longer than hangTimeout is
// considered to hang.
func NewLatch(hangTimeout time.Duration) *Latch {
	l := &Latch{hangTimeout: hangTimeout, health: NewHealth(), pauses: map[string]error{}}
	l.writing, l.stop = context.WithCancelCause(l.health.ctx)
	return l
}

// Share makes l use h as the state of its disk, so that a failure in any component that uses h
// stops the writes of all of them. Call it before the first write.
func (l *Latch) Share(h *Health) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if err := l.health.Err(); err != nil {
		_ = h.Fail(err)
	}
	l.health = h
	l.writing, l.stop = context.WithCancelCause(h.ctx)
}

// OnHang sets callbacks for the start and the end of a hang. Call it before the first write.
func (l *Latch) OnHang(begin, end func()) { l.onHangBegin, l.onHangEnd = begin, end }

// Err returns why writes are stopped or paused, or nil.
func (l *Latch) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.health.Err(), l.pauseErr)
}

// Paused returns why writes are paused, or nil if no operation hangs or waits for disk space.
func (l *Latch) Paused() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pauseErr
}

// Done returns a channel that is closed when writes have stopped permanently.
func (l *Latch) Done() <-chan struct{} { return l.diskHealth().Done() }

// Failed returns the failure that stopped writes permanently, or nil.
func (l *Latch) Failed() error { return l.diskHealth().Err() }

// Hanging returns an error if any operation on the disk is hanging. See [Health.Hanging].
func (l *Latch) Hanging() error { return l.diskHealth().Hanging() }

func (l *Latch) diskHealth() *Health {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.health
}

// Writing returns a context that is cancelled when writes stop or pause. Its cause is the error
// that [Latch.Err] returns.
func (l *Latch) Writing() context.Context {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.writing
}

// Fail stops writes permanently, and returns the first failure.
func (l *Latch) Fail(err error) error { return l.diskHealth().Fail(err) }

// Watch runs a disk operation, and pauses other writes if it hangs. The first argument describes
// the operation in error messages. Watch always waits for the operation to return, because a
// hanging system call cannot be cancelled.
func (l *Latch) Watch(operation string, write func() error) error {
	var endHang func()
	paused := make(chan struct{})
	timer := time.AfterFunc(l.hangTimeout, func() {
		defer close(paused)
		endHang = l.beginHang(operation)
	})

	defer func() {
		if !timer.Stop() {
			// The timer has fired. Wait until its callback has paused writes before we resume them.
			<-paused
			endHang()
		}
	}()

	return l.stopwatch.Time(write)
}

// beginHang pauses writes because the named operation hangs. The caller must call end when the
// operation returns.
func (l *Latch) beginHang(operation string) (end func()) {
	pauseName := fmt.Sprint("hang ", l.hangs.Add(1))
	hangErr := fmt.Errorf("the disk hangs: %q has been hanging for %v, and nothing is written until it returns: %w",
		operation, l.hangTimeout, artifact.ErrUnavailable)

	clearHang := l.diskHealth().noteHang(hangErr)
	l.Pause(pauseName, hangErr)
	if l.onHangBegin != nil {
		l.onHangBegin()
	}

	return func() {
		l.Resume(pauseName)
		clearHang()
		if l.onHangEnd != nil {
			l.onHangEnd()
		}
	}
}

// Slow returns the time spent in recent slow operations, or 0. See [Stopwatch.Slow].
func (l *Latch) Slow() time.Duration { return l.stopwatch.Slow() }

// Pause pauses writes until [Latch.Resume] is called with the same name. Callers use it while they
// retry an operation on a full disk.
func (l *Latch) Pause(name string, reason error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.pauses[name] = reason
	if l.pauseErr == nil {
		l.pauseErr = reason
		l.stop(reason)
	}
}

// Resume lifts the named pause, if it is active. Writes resume once no pauses remain.
func (l *Latch) Resume(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.pauses[name] == nil {
		return
	}

	delete(l.pauses, name)
	l.pauseErr = nil
	// If other pauses remain, report the reason for any one of them.
	for _, reason := range l.pauses {
		l.pauseErr = reason
	}

	if l.pauseErr == nil {
		l.writing, l.stop = context.WithCancelCause(l.health.ctx)
	}
}
