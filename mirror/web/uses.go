package web

import (
	"context"
	"sync/atomic"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/web/stored"
)

// UseCounter gives the pages the downloads of each module. Counting them reads the ledgers of all
// nodes, so it happens in the background, only on demand, and less often the longer it takes.
type UseCounter struct {
	count    func(context.Context) ledger.Answer // returns a row for each module
	requests chan chan struct{}                  // Run closes each channel when it has counted
	last     atomic.Pointer[countedUses]
}

type countedUses struct {
	byPath    map[string]stored.Use
	isPartial bool
}

// NewUseCounter returns a UseCounter. The caller must call Run.
func NewUseCounter(count func(context.Context) ledger.Answer) *UseCounter {
	u := &UseCounter{count: count, requests: make(chan chan struct{})}
	u.last.Store(&countedUses{isPartial: true})
	return u
}

// Current returns the last count. If a new one is due, it starts it and waits briefly.
func (u *UseCounter) Current(ctx context.Context) (uses map[string]stored.Use, isPartial bool) {
	ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()

	done := make(chan struct{})
	select {
	case u.requests <- done:
		task.Await(ctx, done)
	default:
	}

	last := u.last.Load()
	return last.byPath, last.isPartial
}

// Run counts when a page asks for it, until ctx ends.
func (u *UseCounter) Run(ctx context.Context) {
	const restFactor, minRest, maxRest = 100, time.Second, 5 * time.Minute

	for {
		select {
		case <-ctx.Done():
			return
		case done := <-u.requests:
			start := time.Now()
			u.refresh(ctx)
			close(done)
			_ = task.Sleep(ctx, min(max(restFactor*time.Since(start), minRest), maxRest))
		}
	}
}

func (u *UseCounter) refresh(ctx context.Context) {
	answer := u.count(ctx)
	byPath := make(map[string]stored.Use, len(answer.Rows))
	for _, row := range answer.Rows {
		byPath[row.Module] = stored.Use{Downloads: row.Count, LastUsed: row.Last}
	}
	u.last.Store(&countedUses{byPath: byPath, isPartial: len(answer.Warnings) > 0})
}
