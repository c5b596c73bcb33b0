package transfer

import (
	"context"
	"io"
	"time"

	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/gate"
)

const limitBurst = 1 << 20 // bytes

// NewLimiter returns a pacer for the given rate in bytes per second, or nil if the rate is 0.
func NewLimiter(speed int64) gate.Pacer {
	if speed <= 0 {
		return nil
	}

	// WaitN fails at once if the wait would pass the deadline. The download would then resume at once,
	// and so escape the limit.
	limiter := rate.NewLimiter(rate.Limit(speed), limitBurst)
	return func(ctx context.Context, n int) error {
		reserved := limiter.ReserveN(time.Now(), n)
		if wait := reserved.Delay(); wait > 0 && !task.Sleep(ctx, wait) {
			reserved.Cancel()
		}
		return context.Cause(ctx)
	}
}

// UntilPromoted wraps a pacer so that it stops throttling once the background transfer b is
// promoted, which happens when a client starts waiting for it.
func UntilPromoted(b *artifact.Background, pace gate.Pacer) gate.Pacer {
	return func(ctx context.Context, n int) error {
		return b.Throttle(ctx, func(ctx context.Context) error { return pace(ctx, n) })
	}
}

// withBodyPacer combines a pacer, which may be nil, with the body's own pacer if it implements
// [Slowed].
func withBodyPacer(pace gate.Pacer, body io.Reader) gate.Pacer {
	s, ok := body.(Slowed)
	switch {
	case !ok:
		return pace
	case pace == nil:
		return s.Pace
	}

	// Stop throttling once a client waits for this body. A bulk pull pauses while clients are
	// waiting for blobs, which would only delay a client whose blob is part of this pull.
	pace = UntilPromoted(s.Background(), pace)
	return func(ctx context.Context, n int) error {
		if err := s.Pace(ctx, n); err != nil {
			return err
		}
		return pace(ctx, n)
	}
}
