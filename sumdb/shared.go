package sumdb

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"modmirror/mirror/artifact"
)

// shared is the state that all parts of a DB use.
type shared struct {
	Config
	name    string
	metrics *metrics

	flights singleflight.Group
	ctx     context.Context // cancelled by Close
	cancel  context.CancelFunc
	mu      sync.Mutex
	closed  bool           // guarded by mu
	running int            // guarded by mu; shared operations in progress
	wg      sync.WaitGroup // lets Close wait for those operations; call Add under mu
}

// begin registers an operation that Close waits for. The caller must call end.
func (w *shared) begin() error {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.closed {
		return fmt.Errorf("%s: shutting down: %w", w.name, artifact.ErrUnavailable)
	}
	if w.running >= maxShared {
		return fmt.Errorf("%s: too many requests at once: %w", w.name, artifact.ErrUnavailable)
	}

	w.running++
	w.wg.Add(1)
	return nil
}

func (w *shared) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running--
	w.wg.Done()
}

// catchPanic runs f and turns a panic into an error, so that a bug here or in a parser does not
// end the process.
func (w *shared) catchPanic(what string, f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%.200s: panic: %v", what, p)
			w.Log.Error("panic", "err", err, "stack", fmt.Sprintf("%.8000s", debug.Stack()))
		}
	}()
	return f()
}

// doShared runs f once for all concurrent callers with the same key. The context passed to f
// expires after budget or when the DB is closed. It is independent of the callers' contexts, so one
// caller cannot cancel the work for the others.
func (w *shared) doShared(ctx context.Context, key string, budget time.Duration,
	f func(context.Context) (any, error)) (any, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	ch := w.flights.DoChan(key, func() (any, error) {
		if err := w.begin(); err != nil {
			return nil, err
		}
		defer w.end()

		ctx, cancel := context.WithTimeout(w.ctx, budget)
		defer cancel()

		var v any
		err := w.catchPanic(key, func() (err error) {
			v, err = f(ctx)
			return err
		})
		return v, err
	})

	select {
	case r := <-ch:
		if errors.Is(r.Err, context.Canceled) && w.ctx.Err() != nil {
			return nil, fmt.Errorf("%s: shutting down: %w", w.name, artifact.ErrUnavailable)
		}
		return r.Val, r.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// doFresh is like doShared, but accepts only a run of f that began after this call. An earlier run
// may have missed a head that the client has already seen on another node.
func (w *shared) doFresh(ctx context.Context, key string, budget time.Duration, f func(context.Context) error) error {
	called := time.Now()
	for {
		v, err := w.doShared(ctx, key, budget+freshPause, func(ctx context.Context) (any, error) {
			artifact.Sleep(ctx, freshPause)
			begun := time.Now()
			err := f(ctx)
			return begun, err
		})

		begun, ran := v.(time.Time)
		if err != nil && !ran || !begun.Before(called) {
			return err
		}
	}
}

// jitter returns d plus or minus a tenth, so that nodes do not ask at the same moment.
func jitter(d time.Duration) time.Duration {
	return d - d/10 + rand.N(d/5+1)
}
