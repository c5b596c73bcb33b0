package fairshare

import (
	"context"
	"sync/atomic"

	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/task"
)

// Taker hands out a limited number of slots. [Pool] and task.Semaphore implement it.
type Taker interface {
	// Take blocks until a slot is free or ctx is done. On success the caller must call leave once.
	Take(ctx context.Context) (leave func(), err error)
}

// Slot represents a running task's claim on a concurrency limit. The task can release it before a
// long wait, and acquire it again afterward.
type Slot struct {
	pool    Taker
	release atomic.Pointer[func()] // releases the slot; nil while the slot is not held
}

type slotKey struct{}

// Hold acquires a slot from t, and returns a context that carries the slot. The caller must release
// it with [Slot.Leave].
func Hold(ctx context.Context, t Taker) (context.Context, *Slot, error) {
	s := &Slot{pool: t}
	if err := s.Take(ctx); err != nil {
		return ctx, nil, err
	}
	return context.WithValue(ctx, slotKey{}, s), s, nil
}

// Held returns the slot that [Hold] stored in ctx. If there is none, it returns a dummy slot that
// is always available.
func Held(ctx context.Context) *Slot {
	if s, ok := ctx.Value(slotKey{}).(*Slot); ok {
		return s
	}
	return &Slot{pool: make(task.Semaphore, 1)}
}

// Take acquires the slot, blocking if necessary. It does nothing if the task already holds it.
func (s *Slot) Take(ctx context.Context) error {
	if s.release.Load() != nil {
		return nil
	}

	defer trace.Begin(ctx, trace.Queue).End()
	release, err := s.pool.Take(ctx)
	if err == nil {
		s.release.Store(&release)
	}
	return err
}

// Leave frees the slot, if it is held. Several goroutines of a task may call it at once.
func (s *Slot) Leave() {
	if release := s.release.Swap(nil); release != nil {
		(*release)()
	}
}
