package cluster

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
)

func limited(rate int64) *WANLimit { return NewWANLimit(func(time.Time) int64 { return rate }) }

// pulling reads n bytes in steps, as a background or an urgent pull, and returns how long that
// took.
func pulling(t *testing.T, l *WANLimit, background bool, n int) time.Duration {
	t.Helper()
	begin := time.Now()
	for ; n > 0; n -= 32 << 10 {
		if !background {
			l.Note(32 << 10)
		} else if err := l.Wait(t.Context(), 32<<10); err != nil {
			t.Error(err)
		}
	}
	return time.Since(begin)
}

// All background pulls share the limit. Urgent bytes are not delayed, and slow the background
// instead.
func TestWANLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate = 1 << 20
		l := limited(rate)
		var wg sync.WaitGroup
		begin := time.Now()
		for range 4 {
			wg.Go(func() { pulling(t, l, true, 5*rate) })
		}
		wg.Wait()
		if took := time.Since(begin); took < 19*time.Second || took > 21*time.Second {
			t.Errorf("20 s worth of bytes took %v", took)
		}
		if took := pulling(t, l, false, 5*rate); took != 0 {
			t.Errorf("a client is held up for %v", took)
		}
		if took := pulling(t, l, true, rate); took < 5*time.Second || took > 7*time.Second {
			t.Errorf("the background makes room for 5 s worth in %v", took)
		}
		pulling(t, l, false, 1000*rate)
		if took := pulling(t, l, true, rate); took > maxWANDebt+2*time.Second {
			t.Errorf("the background stands still for %v after a client", took)
		}
		if took := pulling(t, limited(0), true, 1000*rate); took != 0 {
			t.Errorf("without a limit it takes %v", took)
		}
	})
}

// Background pulls keep exactly their floor while urgent traffic exceeds the limit.
func TestWANLimitLeavesAFloor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate = 1 << 20
		l := limited(rate)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		var wg sync.WaitGroup
		wg.Go(func() {
			for ctx.Err() == nil {
				l.Note(rate / 5)
				time.Sleep(100 * time.Millisecond)
			}
		})
		took := pulling(t, l, true, 6*rate)
		cancel()
		wg.Wait()
		if took < 55*time.Second || took > 65*time.Second {
			t.Errorf("at twice the limit of clients, a tenth of it brings in 6 s worth of bytes in %v, want a minute", took)
		}
	})
}

// A delayed pull continues as soon as the limit is lifted, even if its wait is not over.
func TestWANLimitEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ends := time.Now().Add(time.Minute)
		l := NewWANLimit(func(now time.Time) int64 {
			if now.Before(ends) {
				return 32 << 10
			}
			return 0
		})
		time.Sleep(55 * time.Second)
		pulling(t, l, false, 100<<20) // a debt of ten seconds
		if took := pulling(t, l, true, 32<<10); took < 5*time.Second || took > 6*time.Second {
			t.Errorf("the limit ends in 5 s, and the pull goes on after %v", took)
		}
	})
}

// A changed limit also applies to running pulls.
func TestWANLimitChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate = 1 << 20
		begin := time.Now()
		l := NewWANLimit(func(now time.Time) int64 {
			if now.Sub(begin) < time.Minute {
				return rate
			}
			return 2 * rate
		})
		if took := pulling(t, l, true, 180*rate); took < 119*time.Second || took > 122*time.Second {
			t.Errorf("a minute's worth, and another minute's at twice the speed, take %v", took)
		}
	})
}

// A delayed pull continues when it becomes urgent, and ends with its context.
func TestWANLimitHurried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := limited(32 << 10)
		pulling(t, l, false, 100<<20) // the background has to wait
		b := artifact.NewBackground()
		body := &wanBody{nil, l, b}
		done := make(chan error)
		begin := time.Now()
		go func() { done <- body.Pace(t.Context(), 1<<20) }()
		time.Sleep(time.Second)
		b.Promote()
		if err := <-done; err != nil || time.Since(begin) > time.Second {
			t.Errorf("%v after %v", err, time.Since(begin))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		other := &wanBody{nil, l, artifact.NewBackground()}
		if err := other.Pace(ctx, 1<<20); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("not wanted any more: %v", err)
		}
	})
}
