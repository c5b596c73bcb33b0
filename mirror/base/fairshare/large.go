package fairshare

import (
	"context"
	"fmt"
	"io"
	"sync"

	"modmirror/mirror/base/report/trace"
)

// LargeSize is the size in bytes above which a task must acquire a slot from [Large] to hold a file
// in memory. Nearly all real version lists, .info files and go.mod files are smaller.
const LargeSize = 128 << 10

// Large limits how many tasks hold a large file in memory at once. A file's size is only known deep
// inside a fetch, so the limiter is passed down in the context.
type Large struct{ slots chan struct{} }

// NewLarge returns a Large with n slots.
func NewLarge(n int) *Large { return &Large{make(chan struct{}, n)} }

type largeKey struct{}

// largeTask tracks whether one task has acquired a slot from [Large]. A task needs only one slot,
// no matter how many large files it reads.
type largeTask struct {
	slots     chan struct{}
	readyOnce sync.Once // ensures that the channel below is closed only once
	// ready is closed once the task has acquired its slot or has finished. From then on, Reserve
	// returns without waiting.
	ready chan struct{}
	held  bool // whether the task holds a slot; written only inside readyOnce.Do
}

// Task starts a task, and returns the context that the task must pass to [Reserve]. The caller must
// call end exactly once when the task is finished, to release its slot.
func (l *Large) Task(ctx context.Context) (_ context.Context, end func()) {
	t := &largeTask{slots: l.slots, ready: make(chan struct{})}
	return context.WithValue(ctx, largeKey{}, t), t.end
}

// keepSlot makes the task the holder of a slot that the caller has just acquired. If the task
// already has a slot, or has ended, keepSlot releases the new slot instead.
func (t *largeTask) keepSlot() {
	kept := false
	t.readyOnce.Do(func() {
		kept = true
		t.held = true
		close(t.ready)
	})
	if !kept {
		<-t.slots
	}
}

// end releases the task's slot, if it has one, and prevents the task from getting another.
func (t *largeTask) end() {
	t.readyOnce.Do(func() { close(t.ready) })
	if t.held {
		<-t.slots
	}
}

// Reserve blocks until the calling task may hold size bytes in memory. The task keeps its slot
// until it ends. If ctx does not come from [Large.Task], Reserve returns immediately.
func Reserve(ctx context.Context, size int64) error {
	if size <= LargeSize {
		return nil
	}
	t, ok := ctx.Value(largeKey{}).(*largeTask)
	if !ok {
		return nil
	}

	defer trace.Begin(ctx, trace.Queue).End()
	select {
	case <-t.ready:
		return nil
	case t.slots <- struct{}{}:
		t.keepSlot()
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for memory held by other large files: %w", context.Cause(ctx))
	}
}

// ReadAll is like [io.ReadAll], but calls [Reserve] once the data exceeds LargeSize. The caller
// must limit the size of r.
func ReadAll(ctx context.Context, r io.Reader) ([]byte, error) {
	head, err := io.ReadAll(io.LimitReader(r, LargeSize+1))
	if err != nil || len(head) <= LargeSize {
		return head, err
	}

	if err := Reserve(ctx, int64(len(head))); err != nil {
		return nil, err
	}
	rest, err := io.ReadAll(r)
	return append(head, rest...), err
}
