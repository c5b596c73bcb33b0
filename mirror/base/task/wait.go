package task

import (
	"context"
	"fmt"
	"time"
)

// BudgetError is the [context.Cause] of a context whose time budget has run out.
type BudgetError struct{ Budget time.Duration }

func (e *BudgetError) Error() string { return fmt.Sprintf("not done within %v", e.Budget) }
func (e *BudgetError) Unwrap() error { return context.DeadlineExceeded }

// Sleep waits for d. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	// In tests with simulated time, timers that are already due can crash Go's race detector.
	if d <= 0 {
		return ctx.Err() == nil
	}

	return Await(ctx, time.After(d))
}

// Await waits until event delivers a value or is closed. It returns false if ctx is done first.
func Await[T any](ctx context.Context, event <-chan T) bool {
	select {
	case <-event:
		return true
	case <-ctx.Done():
		return false
	}
}

// GiveWay gives clients priority over background work. It waits while busy reports true, for at
// most limit, and calls busy once per poll interval.
func GiveWay(ctx context.Context, busy func() bool, limit, poll time.Duration) error {
	for waited := time.Duration(0); busy() && waited < limit; waited += poll {
		if !Sleep(ctx, poll) {
			return context.Cause(ctx)
		}
	}
	return nil
}
