package flight

import (
	"context"

	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// register shows the progress of the job's flight to the callers that wait, until end is called.
func (j Job) register(ctx context.Context) (end func()) {
	g := j.group
	g.mu.Lock()
	defer g.mu.Unlock()

	g.contexts[j.key] = ctx
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.contexts, j.key)
	}
}

// progress returns how far the transfer of the job's flight is.
func (j Job) progress() stall.Progress {
	j.group.mu.Lock()
	defer j.group.mu.Unlock()

	if ctx := j.group.contexts[j.key]; ctx != nil {
		return stall.Latest(ctx)
	}
	return stall.Progress{}
}

// withProgress turns a caller's own timeout into a [WaitError] if the flight's transfer has begun.
func withProgress(cause error, progress stall.Progress) error {
	if progress.At.IsZero() {
		return cause
	}

	switch e := cause.(type) {
	case *WaitError:
		return &WaitError{Wait: e.Wait, Progress: progress}
	case *task.BudgetError:
		return &WaitError{Wait: e.Budget, Progress: progress}
	}
	return cause
}
