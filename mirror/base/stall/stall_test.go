package stall

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/task"
)

// link delivers step bytes after each pause, until it has delivered left bytes.
type link struct {
	ctx        context.Context
	step, left int
	pause      time.Duration
}

func (l *link) Read(p []byte) (int, error) {
	if l.left == 0 {
		return 0, io.EOF
	}
	if !task.Sleep(l.ctx, l.pause) {
		return 0, context.Cause(l.ctx)
	}

	n := min(l.step, l.left, len(p))
	l.left -= n
	return n, nil
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestOnlyStallEndsTransfer(t *testing.T) {
	const silence, size = 15 * time.Second, 1 << 20
	forms := map[string]func(context.Context, io.Reader, func(error)) (io.Reader, func()){
		"Reader": func(ctx context.Context, body io.Reader, _ func(error)) (io.Reader, func()) {
			r := NewReader(ctx, body, size, silence)
			return r, r.Close
		},
		"WatchBody": func(ctx context.Context, body io.Reader, abort func(error)) (io.Reader, func()) {
			r := WatchBody(ctx, abort, io.NopCloser(body), silence)
			return r, func() { r.Close() }
		},
	}
	tests := []struct {
		name        string
		step        int
		pause, work time.Duration // the sender's pause and the receiver's own, for each step
		wantErr     string
		wantTime    time.Duration
	}{
		{"at the minimum rate", 1024, time.Second, 0, "", 1024 * time.Second},
		{"below the minimum rate", 1000, time.Second, 0, "too slow: 60000 bytes in 1m0s", Period},
		{"silent", 1024, time.Hour, 0, "no data for 15s", silence},
		{"slow receiver", 4096, 0, time.Minute, "", 257 * time.Minute},
	}

	for form, watch := range forms {
		for _, tt := range tests {
			t.Run(form+"/"+tt.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					ctx, cancel := context.WithCancelCause(t.Context())
					defer cancel(nil)
					body, stop := watch(ctx, &link{ctx: ctx, step: tt.step, left: size, pause: tt.pause}, cancel)
					defer stop()

					start := time.Now()
					_, err := io.Copy(io.Discard, readerFunc(func(p []byte) (int, error) {
						task.Sleep(ctx, tt.work)
						return body.Read(p)
					}))

					got, took := "", time.Since(start).Round(time.Second)
					if err != nil {
						got = err.Error()
					}
					if got != tt.wantErr || took != tt.wantTime {
						t.Errorf("got %q after %v, want %q after %v", got, took, tt.wantErr, tt.wantTime)
					}
				})
			})
		}
	}
}

func TestStoppedWatchdogStaysOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWatchdog(time.Second, func(err error) { t.Errorf("aborted after Stop: %v", err) })
		w.Stop()
		w.Resume()
		time.Sleep(time.Minute)
	})
}

func TestBudgetStartsAnewWithProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outer, cancel := WithBudget(t.Context(), time.Minute)
		defer cancel()
		inner, cancel := WithBudget(outer, time.Hour)
		defer cancel()
		child, cancel := context.WithCancel(inner)
		defer cancel()

		start := time.Now()
		for i := range int64(10) {
			task.Sleep(child, 30*time.Second)
			Advance(child, Downloading, i, 10)
		}
		left, _ := TimeLeft(child)
		<-child.Done()

		if took := time.Since(start); took != 6*time.Minute || left != time.Minute {
			t.Errorf("ended after %v with %v left at the last progress, want 6m and 1m", took, left)
		}
		if cause := context.Cause(child); child.Err() != context.DeadlineExceeded || !errors.As(cause, new(*task.BudgetError)) {
			t.Errorf("got %v with the cause %v, want a timeout with a BudgetError", child.Err(), cause)
		}
	})
}

func TestCanceledBudgetIsNoTimeout(t *testing.T) {
	ctx, cancel := WithBudget(t.Context(), time.Hour)
	cancel()
	if ctx.Err() != context.Canceled {
		t.Errorf("got %v, want %v", ctx.Err(), context.Canceled)
	}
}

func TestLongerTimeoutBelowABudgetFires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget, cancel := WithBudget(t.Context(), time.Minute)
		defer cancel()
		ctx, cancel := context.WithTimeout(budget, 2*time.Minute)
		defer cancel()

		start := time.Now()
		for time.Since(start) < time.Hour && task.Sleep(ctx, 7*time.Second) {
			Advance(ctx, Downloading, 1, 0)
			if deadline, ok := budget.Deadline(); ok {
				t.Fatalf("the budget has the deadline %v, want none", deadline)
			}
		}

		if took := time.Since(start); took != 2*time.Minute || budget.Err() != nil {
			t.Errorf("ended after %v with the budget's error %v, want 2m and none", took, budget.Err())
		}
	})
}

func TestTimeLeftIsThatOfTheFirstLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget, cancel := WithBudget(t.Context(), time.Minute)
		defer cancel()

		for name, tt := range map[string]struct {
			parent        context.Context
			timeout, want time.Duration
		}{
			"a shorter timeout": {budget, time.Second, time.Second},
			"a longer timeout":  {budget, time.Hour, time.Minute},
			"a hidden budget":   {HideBudgets(budget), time.Hour, time.Hour},
		} {
			ctx, cancel := context.WithTimeout(tt.parent, tt.timeout)
			if got, ok := TimeLeft(ctx); got != tt.want || !ok {
				t.Errorf("%s: TimeLeft = %v, %v; want %v, true", name, got, ok, tt.want)
			}
			cancel()
		}
	})
}
