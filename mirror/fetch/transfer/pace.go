package transfer

import (
	"context"
	"io"

	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/gate"
)

const limitBurst = 1 << 20 // bytes

// NewLimiter returns a limiter for the given rate in bytes per second, or nil if the rate is 0.
func NewLimiter(speed int64) *rate.Limiter {
	if speed <= 0 {
		return nil
	}
	return rate.NewLimiter(rate.Limit(speed), limitBurst)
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
