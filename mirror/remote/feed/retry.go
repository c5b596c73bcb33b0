package feed

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"

	"golang.org/x/sync/errgroup"
)

// Retry limits. A refused version will probably be refused again, so its backoff has a higher cap.
const (
	firstRetry     = 2 * time.Second
	maxRetryWait   = 10 * time.Minute
	maxRefusedWait = time.Hour
	retryEvery     = 200 * time.Millisecond
	maxReason      = 400
	retryAtATime   = 2
	// hopelessTries is the number of failed attempts (about two hours' worth) after which a version
	// may be evicted from a full retry list.
	hopelessTries = 20
)

// addRetry records a failure of e, and schedules a retry. It reports false if the list is full. The
// caller holds mu.
func (f *Follower) addRetry(e Entry, err error, refused bool, now time.Time) bool {
	i := f.state.retryIndex(e.Module())
	if i < 0 {
		if len(f.state.Retries) >= f.maxRetries && !f.giveUp() {
			return false
		}
		f.state.Retries = append(f.state.Retries, FailedEntry{Path: e.Path, Version: e.Version, First: now})
		i = len(f.state.Retries) - 1
		f.log.Warn("a version of the feed could not be fetched; it is retried later",
			"module", e.Path, "version", e.Version, "refused", refused, "err", artifact.Truncate(err.Error(),
				maxReason))
	}

	o := &f.state.Retries[i]
	if !o.At.After(e.Timestamp) {
		o.At, o.Parts = e.Timestamp, e.Parts
	}
	o.Refused, o.Reason = refused, artifact.Truncate(err.Error(), maxReason)
	o.Tries++
	o.processTries++
	o.trying = false

	maxWait := maxRetryWait
	if refused {
		maxWait = maxRefusedWait
	}
	wait := min(firstRetry<<min(o.Tries-1, 20), maxWait)
	if f.config.Once {
		wait = min(wait, firstRetry)
		o.mayPass = f.mayPass(o, err, now)
	}
	o.next = now.Add(wait/2 + rand.N(wait/2+1))
	f.dirty = true
	return true
}

// mayPass reports whether err is still worth retrying: it must be temporary, and must have lasted
// for less than Config.RetryFor.
func (f *Follower) mayPass(o *FailedEntry, err error, now time.Time) bool {
	if o.processTries == 1 {
		o.failingSince = now
	}

	fault := retry.Of(err)
	if fault != nil && !fault.Since.IsZero() && fault.Since.Before(o.failingSince) {
		o.failingSince = fault.Since
	}
	return fault != nil && now.Sub(o.failingSince) < f.config.RetryFor
}

// removeRetry removes a copied or excluded entry from the retry list. A newer entry of the same
// version stays, because it may have more parts. The caller holds mu.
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
	return len(f.state.Retries) < f.maxRetries || slices.ContainsFunc(f.state.Retries, FailedEntry.isHopeless)
}

func (o FailedEntry) isHopeless() bool { return o.Refused || o.Tries >= hopelessTries }

// giveUp makes room in the retry list by evicting the oldest version that is unlikely ever to
// succeed, and reports whether it found one. A full list would otherwise block the feed forever.
// The evicted version is still fetched if a client requests it. The caller must hold mu.
func (f *Follower) giveUp() bool {
	i := slices.IndexFunc(f.state.Retries, FailedEntry.isHopeless)
	if i < 0 {
		return false
	}

	o := f.state.Retries[i]
	f.state.Retries = slices.Delete(f.state.Retries, i, i+1)
	f.state.GivenUp++
	f.log.Warn("too many versions of the feed could not be fetched; the oldest is not tried any more",
		"module", o.Path, "version", o.Version, "tries", o.Tries, "err", o.Reason)
	return true
}

// triedAll reports whether a run with [Config.Once] can stop retrying. That requires onceTries
// attempts at every failed version, and no temporary errors that are still worth retrying.
func (f *Follower) triedAll() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !slices.ContainsFunc(f.state.Retries, func(o FailedEntry) bool {
		return o.trying || o.mayPass || o.processTries < onceTries
	})
}

// retry makes new attempts at the failed versions, a few at a time, until ctx is done.
func (f *Follower) retry(ctx context.Context) {
	var g errgroup.Group
	g.SetLimit(retryAtATime)

	for artifact.Sleep(ctx, retryEvery) {
		for ctx.Err() == nil { // a canceled retry is due again at once, so this loop must check ctx
			e, ok := f.due()
			if !ok {
				break
			}

			g.Go(func() error {
				err := f.acquire(ctx, e)
				f.recordRetry(e, err, ctx.Err() != nil)
				return nil
			})
		}
		f.save(false)
	}

	_ = g.Wait() // recordRetry has handled the errors
}

// due returns a failed entry whose retry is due, and marks it as running.
func (f *Follower) due() (Entry, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	now := time.Now()
	for i := range f.state.Retries {
		if o := &f.state.Retries[i]; !o.trying && !now.Before(o.next) {
			o.trying = true
			return o.entry(), true
		}
	}
	return Entry{}, false
}

// recordRetry records the result of a retry.
func (f *Follower) recordRetry(e Entry, err error, canceled bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	i := f.state.retryIndex(e.Module())
	switch {
	case i < 0: // a newer entry for this version has removed it from the list
	case canceled && err != nil, !f.state.Retries[i].At.Equal(e.Timestamp):
		// Discard the result, because the retry was canceled or a newer entry has replaced this one.
		f.state.Retries[i].trying = false
	case err == nil:
		f.removeRetry(e)
		f.metrics.entries.WithLabelValues(outcomeDone).Inc()
		f.log.Info("a version of the feed was fetched on a retry", "module", e.Path, "version", e.Version)
	case errors.Is(err, artifact.ErrPolicy): // the version is now excluded, as by "modmirror remove"
		f.skip(e)
	default:
		f.addRetry(e, err, isRefusal(err), time.Now())
	}
}
