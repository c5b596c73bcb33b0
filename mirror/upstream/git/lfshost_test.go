package git

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

func TestLFSDownloadWaitsOutARateLimitOnlyAfterProgress(t *testing.T) {
	for name, tt := range map[string]struct {
		retryAfter time.Duration
		bytes      []int64 // what each attempt brings before the limit; the next attempt succeeds
		wantWait   time.Duration
		wantErr    bool
	}{
		"three windows":       {retryAfter: time.Minute, bytes: []int64{1, 1}, wantWait: 2 * time.Minute},
		"no progress":         {retryAfter: time.Minute, bytes: []int64{0}, wantErr: true},
		"a limit for an hour": {retryAfter: time.Hour, bytes: []int64{1}, wantErr: true},
		"short limits":        {retryAfter: time.Second, bytes: []int64{1, 0, 0}, wantWait: 3 * time.Second},
		"a limit that stays":  {retryAfter: time.Minute, bytes: []int64{1, 0}, wantWait: time.Minute, wantErr: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var kept atomic.Int64
				left, start := tt.bytes, time.Now()

				err := outlastRateLimits(kept.Load, func(context.Context) error {
					if len(left) == 0 {
						return nil
					}
					kept.Add(left[0])
					left = left[1:]
					return &retry.Fault{Err: artifact.ErrUnavailable, NotBefore: time.Now().Add(tt.retryAfter)}
				})(t.Context())

				if waited := time.Since(start); (err != nil) != tt.wantErr || waited != tt.wantWait {
					t.Errorf("got %v after %v, want an error (%t) after %v", err, waited, tt.wantErr, tt.wantWait)
				}
			})
		})
	}
}

func TestShutdownEndsAnLFSDownloadOnlyWhenNoBytesArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var kept atomic.Int64
		stopping := make(chan struct{})
		ctx, cancel := context.WithCancelCause(t.Context())
		defer cancel(nil)
		go endAtShutdown(ctx, cancel, stopping, kept.Load)

		time.Sleep(time.Minute)
		close(stopping)
		for range 10 {
			time.Sleep(time.Second)
			kept.Add(1)
		}
		if ctx.Err() != nil {
			t.Fatal("a download that makes progress was ended")
		}

		time.Sleep(2 * stoppingLFSPause)
		if cause := context.Cause(ctx); !errors.Is(cause, errStopping) {
			t.Errorf("got %v, want %v", cause, errStopping)
		}
	})
}
