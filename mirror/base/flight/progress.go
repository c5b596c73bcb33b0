package flight

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// activeFlight is a flight whose work has begun.
type activeFlight struct {
	ctx          context.Context
	zip          module.Version
	began        time.Time
	failedClient bool // guarded by Group.mu
}

// register shows the progress of the job's flight to the callers that wait, until end is called.
func (j Job) register(ctx context.Context) (end func()) {
	g := j.group
	g.mu.Lock()
	defer g.mu.Unlock()

	g.active[j.key] = &activeFlight{ctx: ctx, zip: j.zip, began: time.Now()}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.active, j.key)
	}
}

// progress returns how far the transfer of the job's flight is.
func (j Job) progress() stall.Progress {
	j.group.mu.Lock()
	defer j.group.mu.Unlock()

	if f := j.group.active[j.key]; f != nil {
		return stall.Latest(f.ctx)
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
