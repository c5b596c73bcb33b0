package tokens

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

const (
	syncTimeout = 2 * time.Second       // bounds asking the leader for its index, and applying up to it
	syncPause   = 20 * time.Millisecond // separates these requests, so that guessed tokens cannot flood the leader
)

// CatchUp is the function that [auth.Config] calls for an unknown credential. Nodes do not announce
// new personal tokens or sessions in their statuses. So this node first applies all entries that the
// leader has committed. Without a leader, it decides by its own catalog.
func (s *Tokens) CatchUp(ctx context.Context, credential string) (bool, error) {
	if !catalog.IsOwnedSecret(credential) {
		return false, nil
	}

	err := s.rounds.await(ctx)
	if err != nil && !errors.Is(err, artifact.ErrNoQuorum) {
		return false, retry.Mark(fmt.Errorf("this node may lack a new token; try again: %w", artifact.ErrUnavailable))
	}
	return true, nil
}

// rounds lets concurrent callers share calls of sync.
type rounds struct {
	sync  func(context.Context) error
	lock  task.Semaphore // held during a round, which is one call of sync
	begun atomic.Uint64  // how many rounds have begun

	err   error     // guarded by lock; the result of the last round
	ended time.Time // guarded by lock; when the last round ended
}

// await returns the result of a round that began after the call.
func (r *rounds) await(ctx context.Context) error {
	before := r.begun.Load()
	if !r.lock.Acquire(ctx) {
		return ctx.Err()
	}
	defer r.lock.Release()

	if r.begun.Load() > before {
		return r.err
	}
	if !artifact.Sleep(ctx, syncPause-min(time.Since(r.ended), syncPause)) {
		return ctx.Err()
	}

	r.begun.Add(1)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), syncTimeout) // other callers share the result
	defer cancel()
	r.err = r.sync(ctx)
	r.ended = time.Now()
	return r.err
}
