package sumdb

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/stall"
)

// class is a kind of request. Health is tracked per class, because a source may answer one kind of
// request and hang on another.
type class string

const (
	classLatest class = "latest"
	classLookup class = "lookup"
	classTile   class = "tile"
)

func classOf(path string) class {
	c, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	return class(c)
}

// These delays determine how long to wait for a source before also trying the next one. A database
// can take several seconds to look up a version for the first time, but serves tiles and heads
// quickly.
const (
	lookupHedge = 10 * time.Second
	fetchHedge  = 3 * time.Second
)

func (c class) hedgeDelay() time.Duration {
	if c == classLookup {
		return lookupHedge
	}
	return fetchHedge
}

// result is the answer of one source.
type result[T any] struct {
	source *source
	val    T
	err    error
	// unsupported is set if the source is a proxy that does not serve this database. In that case
	// val and err are unset.
	unsupported bool
}

// ask calls f for one source after another, best first, and yields the results as they arrive. c is
// the class of the first request that f sends. The next source is tried when the previous one has
// failed, or has not responded within a set delay ([source.hedgeDelay]). Earlier requests keep
// running, so a hanging source costs only that delay, and a slow source can still respond. Stopping
// the iteration cancels the requests in flight.
//
// A proxy's /supported endpoint is checked only when its turn comes, and the proxy is skipped if it
// does not serve the database. If ask yields nothing, there is no usable source or ctx is done.
func ask[T any](ctx context.Context, srcs *sources, c class,
	f func(context.Context, *source) (T, error)) iter.Seq[result[T]] {
	return askInOrder(ctx, srcs, c, srcs.order(c), f)
}

// askInOrder is like [ask], but uses the given sources in the given order.
func askInOrder[T any](ctx context.Context, srcs *sources, c class, order []*source,
	f func(context.Context, *source) (T, error)) iter.Seq[result[T]] {
	return func(yield func(result[T]) bool) {
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		results := make(chan result[T], len(order))
		var lastAsked *source           // the most recently queried source
		var hedgeTimer <-chan time.Time // fires after that source's hedge delay; nil if no source is left
		inFlight := 0

		startNext := func() {
			hedgeTimer = nil
			if len(order) == 0 || ctx.Err() != nil {
				return
			}

			s := order[0]
			order = order[1:]
			lastAsked = s
			if len(order) > 0 {
				hedgeTimer = time.After(timeShare(ctx, s.hedgeDelay(c), len(order)+1))
			}

			inFlight++
			wg.Go(func() { results <- askOne(ctx, srcs, s, f) })
		}

		startNext()
		for inFlight > 0 {
			select {
			case r := <-results:
				inFlight--
				if !r.unsupported && !yield(r) {
					return
				}
				if r.source == lastAsked {
					startNext()
				}
			case <-hedgeTimer:
				lastAsked.demoteAfterTimeout(c, lastAsked.hedgeDelay(c))
				startNext()
			}
		}
	}
}

// askOne calls f for s, if s serves this database.
func askOne[T any](ctx context.Context, srcs *sources, s *source,
	f func(context.Context, *source) (T, error)) result[T] {
	r := result[T]{source: s}
	if ok, err := srcs.supported(ctx, s); !ok {
		r.unsupported, r.err = err == nil, err
		return r
	}

	r.err = srcs.catchPanic(fmt.Sprintf("ask %s", s), func() (err error) {
		r.val, err = f(ctx, s)
		return err
	})
	return r
}

// timeShare returns the timeout for the first of n remaining attempts: 1/n of the time that ctx has
// left, capped at limit.
func timeShare(ctx context.Context, limit time.Duration, n int) time.Duration {
	if left, ok := stall.TimeLeft(ctx); ok {
		return min(limit, left/time.Duration(n))
	}
	return limit
}
