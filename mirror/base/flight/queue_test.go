package flight

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestNestedFlightsTakeOnePlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewGroup(Limits{})
		upstream := make(chan int)
		fetch := func(i int) error {
			outer := g.Job(fmt.Sprint("owner ", i), time.Minute, g.PeerRequests)
			_, _, err := Do(t.Context(), outer, func(ctx context.Context) (int, error) {
				inner := g.Job(fmt.Sprint("upstream ", i), time.Hour, g.Small)
				v, _, err := Do(ctx, inner, func(context.Context) (int, error) { return <-upstream, nil })
				return v, err
			})
			return err
		}

		results := make(chan error)
		for i := range g.MaxQueue {
			go func() { results <- fetch(i) }()
		}
		for range g.MaxQueue {
			if err := <-results; !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a fetch within the limit = %v, want it to wait until its timeout", err)
			}
		}

		// The inner flights have outlived their parents, and still count.
		if err := fetch(g.MaxQueue); !errors.Is(err, ErrBusy) {
			t.Errorf("a fetch beyond the limit = %v, want ErrBusy", err)
		}

		close(upstream)
		synctest.Wait()
		if got := g.Queue.Held(); got != 0 {
			t.Errorf("%d places are taken at the end, want 0", got)
		}
	})
}
