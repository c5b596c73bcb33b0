package retry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// ExplainTimeout returns a plain message such as "SOURCE did not answer within 30s" if err is a
// timeout and ctx expired with a [task.BudgetError]. The original error would not help a developer,
// so it is only logged. Other errors are returned unchanged.
func ExplainTimeout(ctx context.Context, log *slog.Logger, source string, err error) error {
	if err == nil || artifact.IsBadData(err) || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	budgetErr, ok := errors.AsType[*task.BudgetError](context.Cause(ctx))
	if !ok {
		return err
	}

	log.Info("no response in time", "who", source, "after", budgetErr.Budget, "err", err)
	return fmt.Errorf("%s did not respond within %v: %w", source, budgetErr.Budget, context.DeadlineExceeded)
}
