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
	syncTimeout = 2 * time.Second       // timeout for catching up with the leader
	syncPause   = 20 * time.Millisecond // pause between syncs, so that guessed tokens cannot flood the leader
)

// CatchUp is the [auth.Config] hook for credentials that are not in the local catalog. It reports
// whether the caller should look the credential up again.
//
// A personal token or session may have just been created on another node. The status that peers
// exchange does not reveal this, so CatchUp waits until this node has applied everything that the
// leader has committed. If there is no leader, the caller uses the local catalog as it is.
func (s *Tokens) CatchUp(ctx context.Context, credential string) (bool, error) {
	if !catalog.IsOwnedSecret(credential) {
		return false, nil
	}

	err := s.syncer.await(ctx)
	if err != nil && !errors.Is(err, artifact.ErrNoQuorum) {
		return false, retry.Mark(fmt.Errorf("this node may lack a new token; try again: %w", artifact.ErrUnavailable))
	}
	return true, nil
}

// syncer coalesces concurrent requests to catch up with the leader, so that they share one call to
// sync.
type syncer struct {
	sync    func(context.Context) error
	lock    task.Semaphore // held for the duration of each call to sync
	started atomic.Uint64  // number of calls to sync started so far

	err        error     // result of the last sync; guarded by lock
	finishedAt time.Time // when the last sync finished; guarded by lock
}

// await waits for this node to catch up with the leader. It returns the result of a call to r.sync
// that started after await was called, and makes that call itself if necessary.
func (r *syncer) await(ctx context.Context) error {
	before := r.started.Load()
	if !r.lock.Acquire(ctx) {
		return ctx.Err()
	}
	defer r.lock.Release()

	if r.started.Load() > before {
		return r.err
	}
	if !task.Sleep(ctx, syncPause-min(time.Since(r.finishedAt), syncPause)) {
		return ctx.Err()
	}

	r.started.Add(1)
	// Other callers share the result, so this caller's cancellation must not abort the sync.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), syncTimeout)
	defer cancel()
	r.err = r.sync(ctx)
	r.finishedAt = time.Now()
	return r.err
}
