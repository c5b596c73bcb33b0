package transfer

import (
	"context"
	"io"

	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/gate"
)

const limitBurst = 1 << 20 // bytes

// NewLimiter returns a limiter for that many bytes a second, or nil for 0.
func NewLimiter(speed int64) *rate.Limiter {
	if speed <= 0 {
		return nil
	}
	return rate.NewLimiter(rate.Limit(speed), limitBurst)
}

// UntilHurried returns a pacer that applies pace until a client waits for b.
func UntilHurried(b *artifact.Background, pace gate.Pacer) gate.Pacer {
	return func(ctx context.Context, n int) error {
		return b.Throttle(ctx, func(ctx context.Context) error { return pace(ctx, n) })
	}
}

// slowedBy combines pace, which may be nil, with that of a [Slowed] body.
func slowedBy(pace gate.Pacer, body io.Reader) gate.Pacer {
	s, ok := body.(Slowed)
	switch {
	case !ok:
		return pace
	case pace == nil:
		return s.Pace
	}

	pace = UntilHurried(s.Background(), pace) // otherwise a bulk pull would yield to the client that waits for it
	return func(ctx context.Context, n int) error {
		if err := s.Pace(ctx, n); err != nil {
			return err
		}
		return pace(ctx, n)
	}
}
