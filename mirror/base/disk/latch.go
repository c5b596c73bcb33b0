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
	failed context.Context // cancelled when the disk fails, with the error as its cause
	fail   context.CancelCauseFunc

	mu      sync.Mutex
	hanging map[*error]bool // guarded by mu; one error per hanging operation
}

// NewHealth returns the Health of a disk that works.
func NewHealth() *Health {
	h := &Health{hanging: map[*error]bool{}}
	h.failed, h.fail = context.WithCancelCause(context.Background())
	return h
}

// Fail marks the disk as failed until the process ends. It returns the first failure.
func (h *Health) Fail(err error) error {
	h.fail(err)
	return h.Err()
}

// Err returns why the disk failed, or nil.
func (h *Health) Err() error { return context.Cause(h.failed) }

// Done returns a channel that is closed when the disk fails.
func (h *Health) Done() <-chan struct{} { return h.failed.Done() }

// OnFailure calls f once, in its own goroutine, as soon as the disk has failed.
func (h *Health) OnFailure(f func(error)) { context.AfterFunc(h.failed, func() { f(h.Err()) }) }

// Hanging returns an error that describes a disk operation that is currently stuck. It returns nil
// if there is none, or if the disk has already been marked as failed.
func (h *Health) Hanging() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for why := range h.hanging {
		if h.Err() == nil {
			return *why
		}
	}
	return nil
}

// noteHang records a hanging operation. Call the returned function when the operation finishes.
func (h *Health) noteHang(why error) (over func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hanging[&why] = true

	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.hanging, &why)
	}
}

// Latch stops a component, such as the blob store, from writing when its disk fails or hangs.
//
// A failed operation stops writes permanently, for all components on that disk ([Latch.Share]).
// Retrying is unsafe: the kernel reports a failed fsync only once, and the next one may succeed
// although data is lost.
//
// A hanging operation only pauses writes, which resume if it succeeds. Nodes on one storage system
// hang together, so a permanent stop would take down all of them.
type Latch struct {
	hung      time.Duration // an operation that takes longer is considered hung
	stopwatch Stopwatch
	hangs     atomic.Int64 // counts the operations that hung
	// onHang is called when an operation is found to be hanging, and onOver when that operation
	// finally returns. Both may be nil.
	onHang, onOver func()

	mu      sync.Mutex // guards the fields below
	health  *Health
	waiting map[string]error // the reasons for the active pauses, keyed by name
	paused  error            // the reason reported to callers, or nil if writes are not paused
	// writing is cancelled when the disk fails or writes are paused. A new context replaces it when
	// writes resume.
	writing context.Context
	stop    context.CancelCauseFunc // cancels the writing context
}

// NewLatch returns a Latch with its own Health. An operation hangs if it takes longer than hung.
func NewLatch(hung time.Duration) *Latch {
	l := &Latch{hung: hung, health: NewHealth(), waiting: map[string]error{}}
	l.writing, l.stop = context.WithCancelCause(l.health.failed)
	return l
}

// Share makes l fail together with all other users of h. Call it before the first write.
func (l *Latch) Share(h *Health) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if err := l.health.Err(); err != nil {
		_ = h.Fail(err)
	}
	l.health = h
	l.writing, l.stop = context.WithCancelCause(h.failed)
}

// OnHang sets callbacks for the start and the end of a hang. Call it before the first write.
func (l *Latch) OnHang(begin, end func()) { l.onHang, l.onOver = begin, end }

// Err returns why writes are stopped or paused, or nil.
func (l *Latch) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.health.Err(), l.paused)
}

// Paused returns why writes are paused, or nil if no operation hangs or waits for disk space.
func (l *Latch) Paused() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.paused
}

// Done returns a channel that is closed when writes have stopped permanently.
func (l *Latch) Done() <-chan struct{} { return l.disk().Done() }

// Failed returns the failure that stopped writes permanently, or nil.
func (l *Latch) Failed() error { return l.disk().Err() }

// Hanging returns an error if any operation on the disk is hanging. See [Health.Hanging].
func (l *Latch) Hanging() error { return l.disk().Hanging() }

func (l *Latch) disk() *Health {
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
func (l *Latch) Fail(err error) error { return l.disk().Fail(err) }

// Watch runs a disk operation, and pauses other writes if it hangs. The first argument describes
// the operation in error messages. Watch always waits for the operation to return, because a
// hanging system call cannot be cancelled.
func (l *Latch) Watch(what string, write func() error) error {
	var id string
	var ended func()
	paused := make(chan struct{})

	timer := time.AfterFunc(l.hung, func() {
		defer close(paused)
		id = fmt.Sprint("hang ", l.hangs.Add(1))
		why := fmt.Errorf("the disk hangs: %q has been hanging for %v, and nothing is written until it is over: %w",
			what, l.hung, artifact.ErrUnavailable)
		ended = l.disk().noteHang(why)
		l.Pause(id, why)

		if l.onHang != nil {
			l.onHang()
		}
	})

	defer func() {
		if timer.Stop() {
			return
		}

		// The timer has fired. Wait until its callback has paused writes before we resume them.
		<-paused
		l.Resume(id)
		ended()
		if l.onOver != nil {
			l.onOver()
		}
	}()

	return l.stopwatch.Time(write)
}

// Slow returns the time spent in recent slow operations, or 0. See [Stopwatch.Slow].
func (l *Latch) Slow() time.Duration { return l.stopwatch.Slow() }

// Pause pauses writes until [Latch.Resume] is called with the same name. Callers use it while they
// retry an operation on a full disk.
func (l *Latch) Pause(name string, why error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.waiting[name] = why
	if l.paused == nil {
		l.paused = why
		l.stop(why)
	}
}

// Resume ends the pause with this name, if there is one. Writes resume after the last pause.
func (l *Latch) Resume(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.waiting[name] == nil {
		return
	}

	delete(l.waiting, name)
	l.paused = nil
	for _, why := range l.waiting {
		l.paused = why
	}

	if l.paused == nil {
		l.writing, l.stop = context.WithCancelCause(l.health.failed)
	}
}
