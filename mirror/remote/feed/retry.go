package feed

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/task"
)

// Retry limits. A refused version will probably be refused again, so its backoff has a higher cap.
const (
	firstRetry      = 2 * time.Second
	maxRetryWait    = 10 * time.Minute
	maxRefusedWait  = time.Hour
	retryEvery      = 200 * time.Millisecond // how often the retry list is checked for due entries
	maxReason       = 400                    // error messages are truncated to this many bytes
	parallelRetries = 2
	// evictAfterTries is the number of failed attempts (about two hours' worth) after which a
	// version may be evicted from a full retry list.
	evictAfterTries = 20
)

// addRetry records a failure of e, and schedules a retry. It reports false if the list is full. The
// caller holds mu.
func (f *Follower) addRetry(e Entry, err error, refused bool, now time.Time) bool {
	i := f.state.retryIndex(e.Module())
	if i < 0 {
		if len(f.state.Retries) >= f.maxRetries && !f.evictRetry() {
			return false
		}
		f.state.Retries = append(f.state.Retries, FailedEntry{Path: e.Path, Version: e.Version, First: now})
		i = len(f.state.Retries) - 1
		f.log.Warn("a version of the feed could not be fetched; it is retried later",
			"module", e.Path, "version", e.Version, "refused", refused,
			"err", printable.Truncate(err.Error(), maxReason))
	}

	failed := &f.state.Retries[i]
	if !failed.At.After(e.Timestamp) {
		failed.At, failed.Parts = e.Timestamp, e.Parts
	}
	failed.Refused = refused
	failed.Reason = printable.Truncate(err.Error(), maxReason)
	failed.Tries++
	failed.triesSinceStart++
	failed.inProgress = false

	// Back off exponentially, with jitter.
	maxWait := maxRetryWait
	if refused {
		maxWait = maxRefusedWait
	}
	wait := min(firstRetry<<min(failed.Tries-1, 20), maxWait)
	if f.config.Once {
		wait = min(wait, firstRetry)
		failed.worthRetrying = f.isWorthRetrying(failed, err, now)
	}
	failed.retryAt = now.Add(wait/2 + rand.N(wait/2+1))
	f.dirty = true
	return true
}

// removeRetry removes e from the retry list after it has been copied or excluded. A newer entry for
// the same version is kept, because it may list artifacts that e did not. The caller must hold mu.
func (f *Follower) removeRetry(e Entry) {
	before := len(f.state.Retries)
	f.state.Retries = slices.DeleteFunc(f.state.Retries, func(o FailedEntry) bool {
		return o.module() == e.Module() && !o.At.After(e.Timestamp)
	})
	f.dirty = f.dirty || len(f.state.Retries) < before
}

func (f *Follower) canAddRetry() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.state.Retries) < f.maxRetries || slices.ContainsFunc(f.state.Retries, FailedEntry.isEvictable)
}

func (e FailedEntry) isEvictable() bool { return e.Refused || e.Tries >= evictAfterTries }

// evictRetry makes room in the retry list by evicting the oldest version that is unlikely ever to
// succeed, and reports whether it found one. A full list would otherwise block the feed forever.
// The evicted version is still fetched if a client requests it. The caller must hold mu.
func (f *Follower) evictRetry() bool {
	i := slices.IndexFunc(f.state.Retries, FailedEntry.isEvictable)
	if i < 0 {
		return false
	}

	evicted := f.state.Retries[i]
	f.state.Retries = slices.Delete(f.state.Retries, i, i+1)
	f.state.GivenUp++
	f.log.Warn("too many versions of the feed could not be fetched; the oldest is no longer retried",
		"module", evicted.Path, "version", evicted.Version, "tries", evicted.Tries, "err", evicted.Reason)
	return true
}

// runRetries retries the failed versions, a few at a time, until ctx is done.
func (f *Follower) runRetries(ctx context.Context) {
	var g errgroup.Group
	g.SetLimit(parallelRetries)

	for task.Sleep(ctx, retryEvery) {
		for ctx.Err() == nil { // a canceled retry is due again at once, so this loop must check ctx
			e, ok := f.takeDueRetry()
			if !ok {
				break
			}

			g.Go(func() error {
				err := f.copyEntry(ctx, e)
				f.recordRetry(e, err, ctx.Err() != nil)
				return nil
			})
		}
		f.save(rateLimited)
	}

	_ = g.Wait() // recordRetry has handled the errors
}

// takeDueRetry returns a failed entry whose retry is due, and marks it as in progress.
func (f *Follower) takeDueRetry() (Entry, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	now := time.Now()
	for i := range f.state.Retries {
		if failed := &f.state.Retries[i]; !failed.inProgress && !now.Before(failed.retryAt) {
			failed.inProgress = true
			return failed.entry(), true
		}
	}
	return Entry{}, false
}

// recordRetry records the result of a retry.
func (f *Follower) recordRetry(e Entry, err error, canceled bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	i := f.state.retryIndex(e.Module())
	if i < 0 { // a newer entry of this version was finished meanwhile, or the version was evicted
		return
	}

	superseded := !f.state.Retries[i].At.Equal(e.Timestamp)
	switch {
	case canceled && err != nil, superseded: // discard the result, and allow another attempt
		f.state.Retries[i].inProgress = false
	case err == nil:
		f.removeRetry(e)
		f.metrics.entries.WithLabelValues(outcomeDone).Inc()
		f.log.Info("a version of the feed was fetched on a retry", "module", e.Path, "version", e.Version)
	case errors.Is(err, artifact.ErrPolicy): // the version is now excluded, as by "modmirror remove"
		f.skip(e)
	default:
		f.addRetry(e, err, isPermanent(err), time.Now())
	}
}
