package stall

import (
	"context"
	"errors"
	"time"

	"modmirror/mirror/base/task"
)

// WithBudget is like [context.WithTimeout], but the time starts anew with each [Report]. So it bounds
// the waits before and after a transfer, and never ends one that is still arriving. Its deadline
// moves, and its cause is a [task.BudgetError].
func WithBudget(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(Track(parent))
	signal, release := context.WithCancel(ctx)
	b := &budget{Context: ctx, signal: signal, start: time.Now(), length: d}

	timer := time.AfterFunc(d, func() {
		for time.Now().Before(b.end()) && ctx.Err() == nil {
			task.Sleep(ctx, time.Until(b.end()))
		}
		cancel(&task.BudgetError{Budget: d})
	})
	return b, func() {
		timer.Stop()
		cancel(nil)
		release()
	}
}

// budget is the context of WithBudget. Callers tell a timeout from a cancellation by Err, also in
// derived contexts. Package context calls the Err method of a parent only if that parent has a Done
// channel of its own, which signal provides.
type budget struct {
	context.Context
	signal context.Context
	start  time.Time
	length time.Duration
}

func (b *budget) end() time.Time {
	if at := Latest(b).At; at.After(b.start) {
		return at.Add(b.length)
	}
	return b.start.Add(b.length)
}

func (b *budget) Deadline() (time.Time, bool) {
	end := b.end()
	if outer, ok := b.Context.Deadline(); ok && outer.Before(end) {
		return outer, true
	}
	return end, true
}

func (b *budget) Done() <-chan struct{} { return b.signal.Done() }

func (b *budget) Err() error {
	err := b.signal.Err()
	if err != nil && errors.As(context.Cause(b.signal), new(*task.BudgetError)) {
		return context.DeadlineExceeded
	}
	return err
}

// AfterFunc saves package context a goroutine for each derived context.
func (b *budget) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(b.signal, f) }
