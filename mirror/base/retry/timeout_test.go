package retry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

func TestExplainTimeout(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	late, cancel := context.WithTimeoutCause(t.Context(), 0, &task.BudgetError{Budget: time.Minute})
	defer cancel()
	cut := fmt.Errorf("dial 192.0.2.1: %w", context.DeadlineExceeded)
	if err := ExplainTimeout(late, log, "the upstream", cut); err.Error() != "the upstream did not respond within 1m0s: context deadline exceeded" || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("after the budget: %v", err)
	}
	refused := errors.Join(artifact.ErrVerification, context.DeadlineExceeded)
	for _, err := range []error{nil, artifact.ErrUnavailable, refused} {
		if got := ExplainTimeout(late, log, "the upstream", err); got != err {
			t.Errorf("%v became %v", err, got)
		}
	}
	if got := ExplainTimeout(t.Context(), log, "the upstream", cut); got != cut {
		t.Errorf("within the budget: %v", got)
	}
}
