package transfer

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
)

// Background pulls give way to clients' pulls for a bounded time, and keep to the limit.
func TestRefillPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Puller{}
		took := func(n int) time.Duration {
			start := time.Now()
			for range n {
				if err := r.paceRefill(t.Context(), gate.PaceStep); err != nil {
					t.Error(err)
				}
			}
			return time.Since(start)
		}
		if d := took(10); d != 0 {
			t.Errorf("waits %v for nothing", d)
		}
		r.clientPulls.Add(1)
		if d := took(2); d != 2*refillYield {
			t.Errorf("gives way for %v, want %v", d, 2*refillYield)
		}
		go func() {
			time.Sleep(refillYield / 2)
			r.clientPulls.Add(-1)
		}()
		if d := took(1); d < refillYield/2 || d >= refillYield {
			t.Errorf("goes on %v after a client's pull that took %v", d, refillYield/2)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		r.clientPulls.Add(1)
		if err := r.paceRefill(ctx, 1); err == nil {
			t.Error("heeds no context")
		}
		r.clientPulls.Add(-1)
		r.limit = NewLimiter(1 << 20)
		took(limitBurst / gate.PaceStep)
		if d := took(5 << 20 / gate.PaceStep).Round(time.Millisecond); d != 5*time.Second {
			t.Errorf("5 MiB take %v at 1 MiB a second", d)
		}
	})
	if NewLimiter(0) != nil {
		t.Error("no limit is one")
	}
}

// Once a client waits for a pull, its pacing ends without an error.
func TestHurry(t *testing.T) {
	b := artifact.NewBackground()
	held := make(chan struct{})
	done := make(chan error, 1)
	go func() {
		done <- UntilPromoted(b, func(ctx context.Context, _ int) error {
			close(held)
			<-ctx.Done()
			return context.Cause(ctx)
		})(t.Context(), 1)
	}()
	<-held
	b.Promote()
	b.Promote()
	if err := <-done; err != nil {
		t.Errorf("what held it up: %v", err)
	}
	never := func(context.Context) error { t.Error("it is held up"); return nil }
	if err := b.Throttle(t.Context(), never); err != nil {
		t.Error(err)
	}
	var nobody *artifact.Background
	nobody.Promote()
	if err := nobody.Throttle(t.Context(), never); err != nil {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := artifact.NewBackground().Throttle(ctx, func(ctx context.Context) error { return ctx.Err() }); !errors.Is(err, context.Canceled) {
		t.Errorf("whoever wanted it is gone: %v", err)
	}
}

type slowed struct {
	io.Reader
	n int
}

func (s *slowed) Pace(_ context.Context, n int) error { s.n += n; return nil }
func (*slowed) Background() *artifact.Background      { return artifact.NewBackground() }

// A body is paced by both its link and the limit of background pulls.
func TestSlowedBy(t *testing.T) {
	s, own := &slowed{}, 0
	pace := func(_ context.Context, n int) error { own += n; return nil }
	for _, p := range []gate.Pacer{withBodyPacer(nil, s), withBodyPacer(pace, s), withBodyPacer(pace, strings.NewReader(""))} {
		if err := p(t.Context(), 10); err != nil {
			t.Error(err)
		}
	}
	if s.n != 20 || own != 20 {
		t.Errorf("the way is told of %d bytes, the pull of %d", s.n, own)
	}
	if withBodyPacer(nil, strings.NewReader("")) != nil {
		t.Error("what nothing slows down is paced")
	}
}

type farBody struct {
	io.Reader
	background *artifact.Background
}

func (farBody) Pace(context.Context, int) error    { return nil }
func (b farBody) Background() *artifact.Background { return b.background }

// A pull from another zone stops giving way to clients as soon as one of them waits for it.
func TestHurriedPullDoesNotGiveWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, body := &Puller{}, farBody{background: artifact.NewBackground()}
		p.clientPulls.Add(1)
		pace := withBodyPacer(p.paceRefill, body)
		for _, want := range []time.Duration{refillYield, 0} {
			start := time.Now()
			if err := pace(t.Context(), 1); err != nil || time.Since(start) != want {
				t.Errorf("a read waits %v (%v), want %v", time.Since(start), err, want)
			}
			body.background.Promote()
		}
	})
}

func TestLowRateLimitEndsNoRefill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 8 << 20
		slow := &Puller{limit: NewLimiter(1 << 10 / upkeep.Pulls)}
		ctx, cancel := RefillContext(t.Context())
		defer cancel()

		body := gate.Paced(ctx, strings.NewReader(strings.Repeat("x", size)), slow.paceRefill)
		if n, err := io.Copy(io.Discard, stall.ReportingFile(ctx, body, 0, size)); err != nil {
			t.Errorf("the pull ended after %d bytes: %v", n, err)
		}
	})
}

// A pull that failed at once would resume at once, with the bytes of its last read.
func TestRateLimitHoldsUntilTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := RefillContext(t.Context())
		defer cancel()

		start := time.Now()
		body := gate.Paced(ctx, strings.NewReader(strings.Repeat("x", 2*limitBurst)), NewLimiter(1))
		if _, err := io.Copy(io.Discard, body); err == nil || time.Since(start) != refillBudget {
			t.Errorf("the pull ended after %v with %v, want an error after %v", time.Since(start), err, refillBudget)
		}
	})
}
