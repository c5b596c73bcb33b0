package layout

import (
	"context"
	"net/http"
	"runtime"
	"time"
)

// Per-node limits for costly pages: those that read a zip, parse code or search.
const (
	maxWaiting    = 32               // maximum number of requests that are running or queued
	maxPerClient  = 8                // maximum number of running or queued requests per client address
	maxWait       = 10 * time.Second // how long a request may wait for a rendering slot
	costlyTimeout = 20 * time.Second // timeout for the work done in a rendering slot
	// restFactor leaves CPU time for module downloads. While clients are downloading, a rendering
	// slot stays idle after each page for this multiple of the time that the page took.
	restFactor   = 9
	refusalDelay = time.Second // delays a refusal, so that a crawler does not retry in a tight loop
	maxRest      = 3 * time.Second
)

// costly limits how many expensive pages are rendered at once, so that a crawler cannot slow down
// module downloads.
type costly struct {
	waiting *Slots
	// workers is a semaphore with one element for each free rendering slot. The element is the
	// earliest time at which that slot may be used again.
	workers chan time.Time
}

func newCostly(s *Site) *costly {
	workers := min(max(runtime.GOMAXPROCS(0)/4, 1), 4)
	c := &costly{waiting: s.NewSlots(maxWaiting, maxPerClient, "pages"), workers: make(chan time.Time, workers)}
	for range workers {
		c.workers <- time.Time{}
	}
	return c
}

// Costly waits for a rendering slot, which a handler needs in order to read a zip, parse code or
// search. The work must stop when ctx is done. The caller must call done exactly once, before
// sending the page, so that a slow client cannot hold the slot. A caller that holds a slot must not
// request a second one.
//
// There is one slot per four CPUs, with a minimum of one and a maximum of four. While clients are
// downloading modules, each slot is kept idle 90% of the time.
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

// Turns returns a function that acquires a rendering slot like [Site.Costly], but ignores the
// cancellation of r. Use it for work whose result other requests may be waiting for.
func (s *Site) Turns(r *http.Request) func() (done func(), err error) {
	return func() (func(), error) {
		_, done, err := s.Costly(r.WithContext(context.WithoutCancel(r.Context())))
		return done, err
	}
}

// await blocks until an expensive page may be rendered. It takes a free slot from c.workers, and
// then waits out any cooldown left from the slot's previous use.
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
