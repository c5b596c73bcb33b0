package layout

import (
	"context"
	"net/http"
	"runtime"
	"time"

	"modmirror/mirror/base/task"
)

// Per-node limits for costly pages: those that read a zip, parse code or search.
const (
	maxWaiting    = 32               // maximum number of requests that are running or queued
	maxPerClient  = 8                // maximum number of running or queued requests per client address
	maxWait       = 10 * time.Second // how long a request may wait for a rendering slot
	costlyTimeout = 20 * time.Second // timeout for the work done in a rendering slot
	refusalDelay  = time.Second      // delays a refusal, so that a crawler does not retry in a tight loop

	// While clients are downloading modules, a rendering slot stays idle after each page, to leave
	// CPU time for the downloads. This cooldown lasts cooldownFactor times as long as the page
	// took, but no longer than maxCooldown.
	cooldownFactor = 9
	maxCooldown    = 3 * time.Second
)

// renderLimiter limits how many expensive pages are rendered at once, so that a crawler cannot slow
// down module downloads. A request must hold one of a few rendering slots while it does such work.
type renderLimiter struct {
	requests *Slots // limits the requests that hold a rendering slot or are waiting for one
	// freeSlots is a semaphore with one element for each free rendering slot. The element is the
	// earliest time at which that slot may be used again.
	freeSlots chan time.Time
}

func newRenderLimiter(s *Site) *renderLimiter {
	slots := min(max(runtime.GOMAXPROCS(0)/4, 1), 4)
	c := &renderLimiter{
		requests:  s.NewSlots(maxWaiting, maxPerClient, "pages"),
		freeSlots: make(chan time.Time, slots),
	}
	for range slots {
		c.freeSlots <- time.Time{}
	}
	return c
}

// AcquireSlot waits for a rendering slot, which a handler needs in order to read a zip, parse code
// or search. The work must stop when the returned context is done. The caller must call done
// exactly once, before sending the page, so that a slow client cannot hold the slot. A caller that
// holds a slot must not request a second one.
//
// There is one slot per four CPUs, with a minimum of one and a maximum of four. While clients are
// downloading modules, each slot is kept idle 90% of the time.
func (s *Site) AcquireSlot(r *http.Request) (ctx context.Context, done func(), err error) {
	free, err := s.limiter.requests.Take(r)
	if err != nil {
		task.Sleep(r.Context(), refusalDelay)
		return nil, nil, err
	}

	downloadsBefore := s.config.Downloads()
	if err := s.limiter.acquire(r.Context()); err != nil {
		free()
		return nil, nil, err
	}

	start := time.Now()
	ctx, cancel := context.WithTimeout(r.Context(), costlyTimeout)
	done = func() {
		cancel()
		s.charge(r, time.Since(start))

		var readyAt time.Time
		if s.config.Downloads() != downloadsBefore {
			readyAt = time.Now().Add(min(cooldownFactor*time.Since(start), maxCooldown))
		}
		s.limiter.freeSlots <- readyAt
		free()
	}
	return ctx, done, nil
}

// SlotAcquirer returns a function that acquires a rendering slot like [Site.AcquireSlot], but
// ignores the cancellation of r. Use it for work whose result other requests may be waiting for.
func (s *Site) SlotAcquirer(r *http.Request) func() (done func(), err error) {
	return func() (func(), error) {
		_, done, err := s.AcquireSlot(r.WithContext(context.WithoutCancel(r.Context())))
		return done, err
	}
}

// acquire takes a free rendering slot, and then waits out any cooldown left from the slot's
// previous use. It gives up after maxWait, or when ctx is done.
func (c *renderLimiter) acquire(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()

	select {
	case readyAt := <-c.freeSlots:
		if task.Sleep(ctx, time.Until(readyAt)) {
			return nil
		}
		c.freeSlots <- readyAt
	case <-ctx.Done():
	}
	return Errorf(http.StatusServiceUnavailable, "this node is busy with other pages; try again in a moment")
}
