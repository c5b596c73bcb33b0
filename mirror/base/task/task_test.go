package task

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestSemaphore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := make(Semaphore, 2)
		if !s.Acquire(t.Context()) || !s.TryAcquire() || s.TryAcquire() {
			t.Fatal("want exactly two slots")
		}

		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, io.EOF)
		defer cancel()
		if _, err := s.Take(ctx); err != io.EOF {
			t.Errorf("Take without a free slot = %v, want the cause of the context", err)
		}

		time.AfterFunc(time.Second, s.Release)
		leave, err := s.Take(t.Context())
		if err != nil {
			t.Fatalf("Take after a Release = %v", err)
		}

		leave()
		if len(s) != 1 {
			t.Errorf("%d slots are in use, want 1", len(s))
		}
	})
}

func TestSignalKeepsOneNotification(t *testing.T) {
	s := NewSignal()
	s.Notify()
	s.Notify()
	if len(s) != 1 {
		t.Errorf("%d notifications are pending, want 1", len(s))
	}
}

func TestRecover(t *testing.T) {
	run := func(f func() error) (err error) {
		defer Recover(&err)
		return f()
	}

	if err := run(func() error { return io.EOF }); err != io.EOF {
		t.Errorf("without a panic: %v, want the function's error", err)
	}

	err := run(func() error { panic("a bug") })
	if err == nil || !strings.HasPrefix(err.Error(), "panic: a bug\n") || !strings.Contains(err.Error(), "TestRecover") {
		t.Errorf("after a panic: %v, want its value and stack", err)
	}
}
