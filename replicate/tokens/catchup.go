package tokens

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/replicate/catalog"
)

const (
	syncTimeout = 2 * time.Second       // for one request to the leader, and the entries that it names
	syncPause   = 20 * time.Millisecond // between two requests, so that guesses cannot flood the leader
)

// CatchUp is for [auth.Config]. A new personal token or session is no rule that nodes tell each
// other of. So a node that does not know one first applies all that the leader has committed.
// Without a leader, it decides by its own catalog.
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
	turn  chan struct{} // a lock; it has an element during a round
	begun atomic.Uint64 // how many rounds have begun

	err   error     // guarded by turn; of the last round
	ended time.Time // guarded by turn
}

// await returns the result of a round that began after the call.
func (r *rounds) await(ctx context.Context) error {
	before := r.begun.Load()
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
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
