package retry

import (
	"context"
	"time"

	"modmirror/mirror/base/task"
)

const (
	// duplicateAfter is how long Send waits for a response before it sends a duplicate request. The
	// delay doubles for each further duplicate.
	duplicateAfter = 10 * time.Second
	// checkEvery is how often a waiting Send decides whether to give up or to send a duplicate.
	checkEvery = 500 * time.Millisecond
)

// Ask makes one request by calling [Host.Admit], [Send] and [Host.Note] in turn. The send function
// must read the whole response before it returns, because Ask then cancels its context.
func Ask[T any](ctx context.Context, h *Host, key string, send func(context.Context) (T, error),
	discard func(T)) (v T, err error) {
	if err := h.Admit(ctx, key); err != nil {
		return v, err
	}

	v, release, err := Send(ctx, h, key, send, discard)
	if err == nil {
		release()
	}
	return v, h.Note(key, err)
}

// Send performs a request that [Host.Admit] has allowed. If the send function is slow to return,
// Send starts duplicate calls at growing intervals. It returns the first result, and passes later
// ones to discard, which may be nil. A transient error from a duplicate is not returned, because
// the original call may still succeed. Send fails if the host answers nothing at all for the whole
// retry window. If the original call's connection dies while the host works, Send repeats it once.
//
// The send function must be safe for concurrent use, and must return soon after its context is
// cancelled. After a success the caller must call release, which cancels the winning call's
// context.
func Send[T any](ctx context.Context, h *Host, key string, send func(context.Context) (T, error),
	discard func(T)) (_ T, release func(), _ error) {
	if h == nil {
		v, err := send(ctx)
		return v, func() {}, err
	}

	calls := callGroup[T]{send: send, results: make(chan result[T])}
	defer calls.end(discard)
	calls.start(ctx)

	original := 0 // the call whose error is returned
	maySendAgain := func() bool { return h.window > 0 && ctx.Err() == nil && h.admitNow(key) == nil }

	began := time.Now()
	nextDuplicate := duplicateAfter
	tick := time.NewTicker(checkEvery)
	defer tick.Stop()

	for {
		select {
		case r := <-calls.results:
			release = calls.take(r)
			if r.call == 0 && h.lostOnlyConnection(r.err) && maySendAgain() {
				release()
				original = len(calls.cancels)
				calls.start(ctx)
				continue
			}

			isDuplicate := r.call != original
			if isDuplicate && Of(r.err) != nil {
				release()
				_ = h.Note(key, r.err)
				nextDuplicate = time.Since(began) + duplicateAfter
				continue
			}

			if r.err != nil {
				release()
			} else {
				h.noteHeader(time.Since(began))
			}
			return r.value, release, r.err
		case <-tick.C:
		}

		if err := h.checkWaiting(began); err != nil {
			var none T
			return none, nil, err
		}
		if time.Since(began) >= nextDuplicate && maySendAgain() {
			calls.start(ctx)
			nextDuplicate = 2*time.Since(began) + duplicateAfter
		}
	}
}

// callGroup tracks the concurrent calls that [Send] makes for one request.
type callGroup[T any] struct {
	send    func(context.Context) (T, error)
	results chan result[T]
	// cancels holds each call's cancel function. The take method sets an element to nil when it
	// hands that function to its caller.
	cancels []context.CancelFunc
}

type result[T any] struct {
	call  int // index in cancels
	value T
	err   error
}

// start calls c.send in a new goroutine, which delivers its result to c.results.
func (c *callGroup[T]) start(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	r := result[T]{call: len(c.cancels)}
	c.cancels = append(c.cancels, cancel)

	go func() {
		defer func() { c.results <- r }()
		defer task.Recover(&r.err)

		r.value, r.err = c.send(ctx)
	}()
}

// take returns the cancel function of the call that produced r. The caller becomes responsible for
// it: [callGroup.end] no longer cancels that call.
func (c *callGroup[T]) take(r result[T]) context.CancelFunc {
	cancel := c.cancels[r.call]
	c.cancels[r.call] = nil
	return cancel
}

// end cancels the calls whose results were not taken, and waits for them.
func (c *callGroup[T]) end(discard func(T)) {
	running := 0
	for _, cancel := range c.cancels {
		if cancel != nil {
			cancel()
			running++
		}
	}

	for range running {
		if r := <-c.results; r.err == nil && discard != nil {
			discard(r.value)
		}
	}
}
