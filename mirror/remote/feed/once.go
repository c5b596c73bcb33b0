package feed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

// These constants apply only if [Config.Once] is set.
const (
	onceTries      = 3                     // attempts per failed version
	onceFailures   = 10                    // consecutive failed requests before Run gives up
	onceCheckEvery = 50 * time.Millisecond // how often Run checks whether background work is done
)

// ErrIncomplete means that a run with [Config.Once] could not copy every version.
var ErrIncomplete = errors.New("some versions of the source are missing here")

// finishOnce completes a run with [Config.Once] after the last page of the feed has been read. It
// waits for the background work, which rereads old entries and retries failed ones. It returns
// [ErrIncomplete] if versions are still missing, and done is false if the wait was cut short.
func (f *Follower) finishOnce(ctx context.Context) (done bool, err error) {
	if err := f.awaitRecheck(ctx); err != nil {
		return false, err
	}
	for !f.retriesExhausted() && task.Sleep(ctx, onceCheckEvery) {
	}
	if ctx.Err() != nil {
		return false, nil
	}

	f.logProgress(immediately)
	if st := f.Status(); st.Refused+st.Failed > 0 {
		return true, fmt.Errorf("%d versions were refused, and %d could not be fetched: %w",
			st.Refused, st.Failed, ErrIncomplete)
	}
	return true, nil
}

// awaitRecheck waits until the follower has reread the feed's old entries, as it must after it
// starts or a policy changes (see recheck.go), or until ctx is done. It returns an error after
// onceFailures consecutive requests to the source have failed.
func (f *Follower) awaitRecheck(ctx context.Context) error {
	for {
		f.mu.Lock()
		r := f.recheck
		f.mu.Unlock()

		if r.failures >= onceFailures {
			return fmt.Errorf("follow %s: %w", f.config.Source, r.err)
		}
		if !r.pending() || !task.Sleep(ctx, onceCheckEvery) {
			return nil
		}
	}
}

// retriesExhausted reports whether a run with [Config.Once] can stop retrying. That requires
// onceTries attempts at every failed version, and no temporary errors that are still worth
// retrying.
func (f *Follower) retriesExhausted() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !slices.ContainsFunc(f.state.Retries, func(failed FailedEntry) bool {
		return failed.inProgress || failed.worthRetrying || failed.triesSinceStart < onceTries
	})
}

// isWorthRetrying reports whether err is temporary and has lasted for less than [Config.RetryFor].
// It also updates failed.failingSince, from which that time is counted.
func (f *Follower) isWorthRetrying(failed *FailedEntry, err error, now time.Time) bool {
	if failed.triesSinceStart == 1 {
		failed.failingSince = now
	}

	fault := retry.Of(err)
	if fault != nil && !fault.Since.IsZero() && fault.Since.Before(failed.failingSince) {
		failed.failingSince = fault.Since
	}
	return fault != nil && now.Sub(failed.failingSince) < f.config.RetryFor
}
