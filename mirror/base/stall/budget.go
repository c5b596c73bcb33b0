package stall

import (
	"context"
	"errors"
	"time"

	"modmirror/mirror/base/task"
)

// WithBudget is like [context.WithTimeout], but the time starts anew with each [Report]. So it bounds
// the waits before and after a transfer, and never ends one that is still arriving. Its cause is a
// [task.BudgetError]. It adds no deadline, because that must not move; see [TimeLeft].
func WithBudget(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(Track(parent))
	signal, release := context.WithCancel(ctx)
	b := &budget{Context: ctx, signal: signal, outer: budgetOf(parent), start: time.Now(), length: d}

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

// TimeLeft returns the time until the deadline of ctx, or until one of its budgets ends without
// further progress. ok is false if ctx has neither.
func TimeLeft(ctx context.Context) (left time.Duration, ok bool) {
	end, ok := ctx.Deadline()
	for b := budgetOf(ctx); b != nil; b = b.outer {
		if at := b.end(); !ok || at.Before(end) {
			end, ok = at, true
		}
	}
	return time.Until(end), ok
}

// HideBudgets keeps [TimeLeft] from counting the budgets of ctx. Progress still restarts them.
// [context.WithoutCancel] needs it, because that hides only the deadline.
func HideBudgets(ctx context.Context) context.Context {
	return context.WithValue(ctx, budgetKey{}, nil)
}

type budgetKey struct{}

func budgetOf(ctx context.Context) *budget {
	b, _ := ctx.Value(budgetKey{}).(*budget)
	return b
}

// budget is the context of WithBudget. Callers tell a timeout from a cancellation by Err, also in
// derived contexts. Package context calls the Err method of a parent only if that parent has a Done
// channel of its own, which signal provides.
type budget struct {
	context.Context
	signal context.Context
	outer  *budget // nil for the outermost
	start  time.Time
	length time.Duration
}

func (b *budget) end() time.Time {
	if at := Latest(b).At; at.After(b.start) {
		return at.Add(b.length)
	}
	return b.start.Add(b.length)
}

func (b *budget) Value(key any) any {
	if key == (budgetKey{}) {
		return b
	}
	return b.Context.Value(key)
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
