package layout

import (
	"context"
	"net/http"
	"runtime"
	"time"
)

// Limits of the costly pages of one node.
const (
	maxWaiting    = 32               // pages that run or wait
	maxPerClient  = 8                // pages of one address that run or wait
	maxWait       = 10 * time.Second // longest wait for a turn
	costlyTimeout = 20 * time.Second // timeout of the work in one turn
	restFactor    = 9                // during downloads, a worker rests this many times as long as it worked
	refusalDelay  = time.Second      // delays a refusal, so that a crawler does not retry in a tight loop
	maxRest       = 3 * time.Second
)

// costly runs few costly pages at a time, so that a crawler does not slow down downloads.
type costly struct {
	waiting *Slots
	workers chan time.Time // for each free worker, the time at which its rest ends
}

func newCostly(s *Site) *costly {
	workers := min(max(runtime.GOMAXPROCS(0)/4, 1), 4)
	c := &costly{waiting: s.NewSlots(maxWaiting, maxPerClient, "pages"), workers: make(chan time.Time, workers)}
	for range workers {
		c.workers <- time.Time{}
	}
	return c
}

// Costly waits for a turn, which is the permission to read a zip, to parse or to search. The work
// must end with ctx. The caller must call done once, before it sends the page: a slow client must
// not hold the turn. A caller that has a turn must not ask for a second one.
//
// A quarter of the processors work for such pages, at least one and at most four. While clients
// download modules, each of these workers rests nine tenths of the time.
func (s *Site) Costly(r *http.Request) (ctx context.Context, done func(), err error) {
	free, err := s.costly.waiting.Take(r)
	if err != nil {
		sleep(r.Context(), refusalDelay)
		return nil, nil, err
	}

	downloads := s.config.Downloads()
	if err := s.costly.await(r.Context()); err != nil {
		free()
		return nil, nil, err
	}

	start := time.Now()
	ctx, cancel := context.WithTimeout(r.Context(), costlyTimeout)
	return ctx, func() {
		cancel()
		s.charge(r, time.Since(start))

		var rested time.Time
		if s.config.Downloads() != downloads {
			rested = time.Now().Add(min(restFactor*time.Since(start), maxRest))
		}
		s.costly.workers <- rested
		free()
	}, nil
}

// Turns returns a function that is [Site.Costly] for work that other requests may share. Such work
// outlives r.
func (s *Site) Turns(r *http.Request) func() (done func(), err error) {
	return func() (func(), error) {
		_, done, err := s.Costly(r.WithContext(context.WithoutCancel(r.Context())))
		return done, err
	}
}

// await takes a worker, and waits for the end of its rest.
func (c *costly) await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()

	select {
	case rested := <-c.workers:
		select {
		case <-time.After(time.Until(rested)):
			return nil
		case <-ctx.Done():
			c.workers <- rested
		}
	case <-ctx.Done():
	}
	return Errorf(http.StatusServiceUnavailable, "this node is busy with other pages; try again in a moment")
}
