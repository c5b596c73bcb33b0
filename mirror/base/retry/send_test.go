package retry

import (
	"context"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestDeadConnectionIsRetriedWhileHostWorks(t *testing.T) {
	for name, c := range map[string]struct {
		window          time.Duration
		isSilent        bool
		dead, wantCalls int32
	}{
		"the host works":        {window: DefaultWindow, dead: 1, wantCalls: 2},
		"every connection dies": {window: DefaultWindow, dead: 9, wantCalls: 2},
		"the host is silent":    {window: DefaultWindow, isSilent: true, dead: 1, wantCalls: 1},
		"retries are off":       {dead: 1, wantCalls: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := NewHost(c.window, func(ctx context.Context) error {
					if c.isSilent {
						<-ctx.Done()
					}
					return ctx.Err()
				})
				defer h.Close()

				var calls atomic.Int32
				_, err := Ask(t.Context(), h, "list", func(context.Context) (int, error) {
					if calls.Add(1) > c.dead {
						return 0, nil
					}
					time.Sleep(4 * time.Second)
					return 0, Mark(syscall.ETIMEDOUT)
				}, nil)

				wantOK := c.wantCalls > c.dead
				if calls.Load() != c.wantCalls || (err == nil) != wantOK {
					t.Errorf("got %d calls and error %v, want %d and success %t", calls.Load(), err, c.wantCalls, wantOK)
				}
			})
		})
	}
}
