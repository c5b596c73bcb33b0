package artifact

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"
)

// BudgetError is the [context.Cause] of a context whose time budget has run out.
type BudgetError struct{ Budget time.Duration }

func (e *BudgetError) Error() string { return fmt.Sprintf("not done within %v", e.Budget) }
func (e *BudgetError) Unwrap() error { return context.DeadlineExceeded }

// ExplainTimeout returns a plain message such as "SOURCE did not answer within 30s" if err is a
// timeout and ctx expired with a [BudgetError]. The original error would not help a developer, so
// it is only logged. Other errors are returned unchanged.
func ExplainTimeout(ctx context.Context, log *slog.Logger, source string, err error) error {
	if err == nil || IsRefusal(err) || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	budgetErr, ok := errors.AsType[*BudgetError](context.Cause(ctx))
	if !ok {
		return err
	}

	log.Info("no answer in time", "who", source, "after", budgetErr.Budget, "err", err)
	return fmt.Errorf("%s did not answer within %v: %w", source, budgetErr.Budget, context.DeadlineExceeded)
}

// Sleep waits for d. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	// In tests with simulated time, timers that are already due can crash Go's race detector.
	if d <= 0 {
		return ctx.Err() == nil
	}

	select {
	case <-time.After(d):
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
