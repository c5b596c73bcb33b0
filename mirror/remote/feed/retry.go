package feed

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

// Limits of retries. A refused version is likely to be refused again, so its interval grows
// longer.
const (
	firstRetry     = 2 * time.Second
	maxRetryWait   = 10 * time.Minute
	maxRefusedWait = time.Hour
	retryEvery     = 200 * time.Millisecond
	maxReason      = 400
	retryAtATime   = 2
	hopelessTries  = 20 // attempts, about two hours, after which a failed version may be given up
)

// addOwed records a failure of e, and schedules a retry. It reports false if the list is full. The
// caller holds mu.
func (f *Follower) addOwed(e Entry, err error, refused bool, now time.Time) bool {
	i := f.state.indexOwed(e.Module())
	if i < 0 {
		if len(f.state.Owed) >= f.maxOwed && !f.giveUp() {
			return false
		}
		f.state.Owed = append(f.state.Owed, Owed{Path: e.Path, Version: e.Version, First: now})
		i = len(f.state.Owed) - 1
		f.log.Warn("a version of the feed could not be fetched; it is retried later",
			"module", e.Path, "version", e.Version, "refused", refused, "err", artifact.Truncate(err.Error(), maxReason))
	}
	o := &f.state.Owed[i]
	if !o.At.After(e.Timestamp) {
		o.At, o.Parts = e.Timestamp, e.Parts
	}
	o.Refused, o.Reason = refused, artifact.Truncate(err.Error(), maxReason)
	o.Tries++
	o.processTries++
	o.trying = false
	last := maxRetryWait
	if refused {
		last = maxRefusedWait
	}
	wait := min(firstRetry<<min(o.Tries-1, 20), last)
	if f.config.Once {
		wait = min(wait, firstRetry)
		o.mayPass = f.mayPass(o, err, now)
	}
	o.next = now.Add(wait/2 + rand.N(wait/2+1))
	f.dirty = true
	return true
}

// mayPass reports whether err is a passing fault that has lasted for less than Config.RetryFor.
func (f *Follower) mayPass(o *Owed, err error, now time.Time) bool {
	if o.processTries == 1 {
		o.failingSince = now
	}

	fault := retry.Of(err)
	if fault != nil && !fault.Since.IsZero() && fault.Since.Before(o.failingSince) {
		o.failingSince = fault.Since
	}
	return fault != nil && now.Sub(o.failingSince) < f.config.RetryFor
}

// clearOwed removes an entry that is copied or excluded. A newer entry of the same version stays
// owed, because it may have more parts. The caller holds mu.
func (f *Follower) clearOwed(e Entry) {
	before := len(f.state.Owed)
	f.state.Owed = slices.DeleteFunc(f.state.Owed, func(o Owed) bool { return o.module() == e.Module() && !o.At.After(e.Timestamp) })
	f.dirty = f.dirty || len(f.state.Owed) < before
}

func (f *Follower) canOwe() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.state.Owed) < f.maxOwed || slices.ContainsFunc(f.state.Owed, Owed.isHopeless)
}

func (o Owed) isHopeless() bool { return o.Refused || o.Tries >= hopelessTries }

// giveUp drops the oldest hopeless version, if any, so that a full list cannot block the feed
// permanently. A client's request still fetches that version. The caller holds mu.
func (f *Follower) giveUp() bool {
	i := slices.IndexFunc(f.state.Owed, Owed.isHopeless)
	if i < 0 {
		return false
	}
	o := f.state.Owed[i]
	f.state.Owed = slices.Delete(f.state.Owed, i, i+1)
	f.state.GivenUp++
	f.log.Warn("too many versions of the feed could not be fetched; the oldest is not tried any more", "module", o.Path, "version", o.Version, "tries", o.Tries, "err", o.Reason)
	return true
}

// triedAll reports whether this process has tried each owed version onceTries times, and
// waits for no passing fault.
func (f *Follower) triedAll() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !slices.ContainsFunc(f.state.Owed, func(o Owed) bool { return o.trying || o.mayPass || o.processTries < onceTries })
}

// retry retries the owed versions, a few at a time, until ctx ends.
func (f *Follower) retry(ctx context.Context) {
	slots := make(chan struct{}, retryAtATime)
	for artifact.Sleep(ctx, retryEvery) {
		for ctx.Err() == nil { // a canceled retry is due again at once, so this loop must check ctx
			e, ok := f.due()
			if !ok {
				break
			}
			slots <- struct{}{}
			go func() {
				defer func() { <-slots }()
				f.recordRetry(e, f.acquire(ctx, e), ctx.Err() != nil)
			}()
		}
		f.save(false)
	}
	for range retryAtATime {
		slots <- struct{}{}
	}
}

// due returns an owed entry whose retry is due, and marks it as running.
func (f *Follower) due() (Entry, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	now := time.Now()
	for i := range f.state.Owed {
		if o := &f.state.Owed[i]; !o.trying && !now.Before(o.next) {
			o.trying = true
			return o.entry(), true
		}
	}
	return Entry{}, false
}

// recordRetry records the result of a retry. cut means that it was canceled.
func (f *Follower) recordRetry(e Entry, err error, cut bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := f.state.indexOwed(e.Module())
	switch {
	case i < 0: // a newer entry has cleared it meanwhile
	case cut && err != nil, !f.state.Owed[i].At.Equal(e.Timestamp): // canceled, or replaced by a newer entry
		f.state.Owed[i].trying = false
	case err == nil:
		f.clearOwed(e)
		f.metrics.entries.WithLabelValues(outcomeDone).Inc()
		f.log.Info("a version of the feed was fetched on a retry", "module", e.Path, "version", e.Version)
	case errors.Is(err, artifact.ErrPolicy): // such as after modmirror remove
		f.skip(e)
	default:
		f.addOwed(e, err, isRefusal(err), time.Now())
	}
}
