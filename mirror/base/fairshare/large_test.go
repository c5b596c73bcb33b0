package fairshare

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := NewLarge(1)
		read := func(ctx context.Context, size int) error {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			b, err := ReadAll(ctx, strings.NewReader(strings.Repeat("x", size)))
			if err == nil && len(b) != size {
				t.Errorf("read %d of %d bytes", len(b), size)
			}
			return err
		}
		first, endFirst := large.Task(t.Context())
		second, endSecond := large.Task(t.Context())
		if err := errors.Join(read(first, 3*LargeSize), read(first, LargeSize+1)); err != nil {
			t.Errorf("two large files of one task: %v", err)
		}
		if err := errors.Join(read(second, LargeSize), read(t.Context(), 2*LargeSize)); err != nil {
			t.Errorf("a small file, and a file without a task: %v", err)
		}
		if err := read(second, LargeSize+1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a large file while the place is taken: %v, want a timeout", err)
		}
		endFirst()
		if err := errors.Join(read(first, LargeSize+1), read(second, LargeSize+1)); err != nil {
			t.Errorf("after the first task has ended: %v", err)
		}
		if endSecond(); len(large.slots) != 0 {
			t.Error("a place is still taken")
		}
	})
}
