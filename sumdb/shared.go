package sumdb

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/task"
)

// shared is the state that all parts of a DB use. It is the only field that they embed.
type shared struct {
	config  Config
	name    string
	metrics *metrics

	flights trace.Group
	ctx     context.Context // cancelled by Close
	cancel  context.CancelFunc
	mu      sync.Mutex
	closed  bool           // guarded by mu
	running int            // guarded by mu; shared operations in progress
	wg      sync.WaitGroup // lets Close wait for those operations; call Add under mu
}

// begin registers an operation that Close waits for. The caller must call end.
func (s *shared) begin() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.closed {
		return fmt.Errorf("%s: shutting down: %w", s.name, artifact.ErrUnavailable)
	}
	if s.running >= maxShared {
		return fmt.Errorf("%s: too many requests at once: %w", s.name, artifact.ErrUnavailable)
	}

	s.running++
	s.wg.Add(1)
	return nil
}

func (s *shared) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	s.wg.Done()
}

// catchPanic runs f and turns a panic into an error, so that a bug here or in a parser does not
// crash the process.
func (s *shared) catchPanic(what string, f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%.200s: panic: %v", what, p)
			s.config.Log.Error("panic", "err", err, "stack", fmt.Sprintf("%.8000s", debug.Stack()))
		}
	}()
	return f()
}

// doShared runs f once for all concurrent callers with the same key. The context passed to f
// expires after timeout or when the DB is closed. It is independent of the callers' contexts, so
// one caller cannot cancel the work for the others.
func doShared[T any](ctx context.Context, s *shared, key string, timeout time.Duration,
	f func(context.Context) (T, error)) (result T, _ error) {
	if err := ctx.Err(); err != nil {
		return result, err
	}

	defer trace.Begin(ctx, trace.SumDB).End()
	ch, waiting := s.flights.DoChan(ctx, key, func(t *trace.Trace) (any, error) {
		if err := s.begin(); err != nil {
			return nil, err
		}
		defer s.end()

		ctx, cancel := context.WithTimeout(trace.With(s.ctx, t), timeout)
		defer cancel()

		var v T
		err := s.catchPanic(key, func() (err error) {
			v, err = f(ctx)
			return err
		})
		return v, err
	})
	defer waiting.End()

	select {
	case r := <-ch:
		if errors.Is(r.Err, context.Canceled) && s.ctx.Err() != nil {
			return result, fmt.Errorf("%s: shutting down: %w", s.name, artifact.ErrUnavailable)
		}
		result, _ = r.Val.(T)
		return result, r.Err
	case <-ctx.Done():
		return result, ctx.Err()
	}
}

// doFresh is like doShared, but accepts only a run of f that began after this call. An earlier run
// may have missed a tree head that the client has already seen on another node.
func (s *shared) doFresh(ctx context.Context, key string, timeout time.Duration, f func(context.Context) error) error {
	called := time.Now()
	for {
		begun, err := doShared(ctx, s, key, timeout+freshPause, func(ctx context.Context) (time.Time, error) {
			task.Sleep(ctx, freshPause)
			begun := time.Now()
			err := f(ctx)
			return begun, err
		})

		if err != nil && begun.IsZero() {
			return err
		}
		if !begun.Before(called) {
			return err
		}
	}
}

// jitter returns d randomized by up to 10% either way, so that nodes do not all send their requests
// at once.
func jitter(d time.Duration) time.Duration {
	return d - d/10 + rand.N(d/5+1)
}
