// Package task provides semaphores, wake-up signals, waits and panic recovery for goroutines.
package task

import (
	"context"
	"fmt"
	"runtime/debug"
)

// Semaphore is a counting semaphore. The channel's capacity is the number of slots, and its length
// is the number in use.
//
// With one slot it is a lock. Unlike waiting for a [sync.Mutex], waiting for a Semaphore can be
// cancelled, and does not stop the fake clock of testing/synctest.
type Semaphore chan struct{}

// Acquire waits for a slot. It returns false if ctx is done first.
func (s Semaphore) Acquire(ctx context.Context) bool {
	select {
	case s <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// TryAcquire takes a slot without waiting. It returns false if none is free.
func (s Semaphore) TryAcquire() bool {
	select {
	case s <- struct{}{}:
		return true
	default:
		return false
	}
}

// Release frees a slot. Any goroutine may call it.
func (s Semaphore) Release() { <-s }

// Take is like Acquire, but has the signature that fairshare.Taker requires. If ctx is done first,
// it returns context.Cause(ctx).
func (s Semaphore) Take(ctx context.Context) (leave func(), err error) {
	if !s.Acquire(ctx) {
		return nil, context.Cause(ctx)
	}
	return s.Release, nil
}

// Signal wakes a single goroutine that receives from it. Notifications that arrive while the
// goroutine is busy are coalesced into one.
type Signal chan struct{}

// NewSignal returns a Signal with no pending notification.
func NewSignal() Signal { return make(Signal, 1) }

// Notify wakes the receiver, now or at its next receive. It never blocks.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Recover turns a panic into an error that includes the stack trace, so that a bug in one task does
// not crash the process. It works only if it is deferred directly:
//
//	defer task.Recover(&err)
func Recover(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
	}
}
