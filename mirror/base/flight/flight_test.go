package flight

import (
	"context"
	"fmt"
	"modmirror/mirror/base/task"
	"testing"
	"time"
)

// A caller gets the result of work that ended before Close timed out, even if Close returns first.
func TestCloseInTime(t *testing.T) {
	f := NewGroup(Limits{MaxQueue: 1})
	work, end := make(chan struct{}), make(chan struct{})
	got := make(chan error)
	go func() {
		v, _, err := Do(t.Context(), f.Job("key", time.Minute, make(task.Semaphore, 1)), func(context.Context) (string, error) {
			close(work)
			<-end
			return "done", nil
		})
		if err == nil && v != "done" {
			err = fmt.Errorf("value %q", v)
		}
		got <- err
	}()
	<-work
	f.cancel() // the last step of Close; the work still runs, so there is no race
	select {
	case err := <-got:
		t.Fatalf("the passenger left with %v", err)
	default:
	}
	close(end)
	if err := <-got; err != nil {
		t.Errorf("the passenger got %v", err)
	}
}

// Work that was cancelled by Close says why it ended.
func TestCancelledWork(t *testing.T) {
	f := NewGroup(Limits{MaxQueue: 1})
	err := f.Run("", time.Minute, make(task.Semaphore, 1), func(ctx context.Context) error {
		f.cancel()
		return fmt.Errorf("fetch: %w", ctx.Err())
	})
	if err != ErrClosing {
		t.Errorf("run = %v, want %v", err, ErrClosing)
	}
	if err := f.Run("", time.Minute, make(task.Semaphore), nil); err != ErrClosing {
		t.Errorf("run without a slot = %v, want %v", err, ErrClosing)
	}
}
