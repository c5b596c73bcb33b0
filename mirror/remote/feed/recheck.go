package feed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// A version that the cursor has passed can become available without getting a new entry. For
// example, a policy or waiver changes, an advisory is withdrawn, a hold expires, or a module stops
// being private. This can happen at the source or at the target. The follower therefore runs
// rechecks: it rereads the feed up to its cursor and copies any missing files, while it continues
// to follow new entries.
//
// A recheck is urgent when this node starts following, and after a policy change on either side.
// Until an urgent recheck finishes, the status reports the copy as incomplete. The follower is not
// notified of the other causes, so rechecks also run periodically. Their interval grows with the
// length of the feed, which keeps the traffic at about 2 KB/s.
const (
	recheckPerEntry = 50 * time.Millisecond // pause between periodic rechecks, per entry of the feed
	minRecheckPause = 10 * time.Second
	maxRecheckPause = 6 * time.Hour
	// urgentPerEntry is the pause between urgent rechecks, per entry of the feed. They would
	// otherwise run back to back while the source's nodes report different policy versions.
	urgentPerEntry = time.Millisecond
)

// recheckState tracks when the feed must next be reread. It is not persisted, because the feed is
// always reread after a restart.
type recheckState struct {
	// urgent is set if the feed must be reread as soon as possible, because a policy has changed or
	// this node has just started following.
	urgent        bool
	urgentRunning bool      // whether an urgent recheck has started but not yet completed
	sourcePolicy  string    // the source's policy version, as last seen
	targetPolicy  int64     // the target's policy version, as last seen
	endedAt       time.Time // when the last recheck ended, or when this node began to follow
	entries       int       // number of entries that the last recheck read
	err           error     // the error of the last request
	failures      int       // consecutive failures
}

func (r *recheckState) pending() bool { return r.urgent || r.urgentRunning }

// recordSourcePolicy records which version of the source's policy filtered p. If the version has
// changed, the feed is reread as soon as possible, because the old policy may have hidden entries.
func (f *Follower) recordSourcePolicy(p sourcePage) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r := &f.recheck; p.policy != "" && p.policy != r.sourcePolicy {
		r.sourcePolicy = p.policy
		r.urgent = r.urgent || !f.state.Since.IsZero() // at the beginning, there is nothing to reread
	}
}

// runRechecks rereads the feed periodically and after policy changes, to copy older versions that
// have since become available. It runs until ctx is done.
func (f *Follower) runRechecks(ctx context.Context) {
	for task.Sleep(ctx, time.Second) {
		if f.beginRecheck(f.config.Cluster.PolicyVersion(ctx)) {
			f.reread(ctx)
		}
	}
}

// beginRecheck reports whether it is time to reread the feed for versions that have become
// available (a recheck), and if so marks the recheck as started. targetPolicy is this cluster's
// policy version.
func (f *Follower) beginRecheck(targetPolicy int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	r := &f.recheck
	// A source without a cluster id is the public module index. It never hides entries and is too
	// long to reread, so it is not rechecked.
	if f.state.Feed == "" {
		return false
	}
	if targetPolicy != r.targetPolicy {
		r.targetPolicy = targetPolicy
		r.urgent = true
	}
	// Do not start rereading the feed until the source is known to be reachable.
	if f.status.State == StateWaiting || f.status.State == StateFailing {
		return false
	}

	entries := time.Duration(max(r.entries, f.status.Entries))
	wait := min(max(entries*recheckPerEntry, f.minPause), maxRecheckPause)
	if r.urgent {
		wait = time.Duration(r.entries) * urgentPerEntry
	} else if f.config.Once || f.failing {
		return false
	}
	if time.Since(r.endedAt) < wait {
		return false
	}

	r.urgentRunning = r.urgent
	r.urgent = false
	return true
}

// reread reads the feed again from the beginning up to the cursor, and copies any files that are
// missing. It retries failed page requests until ctx is done.
func (f *Follower) reread(ctx context.Context) {
	f.mu.Lock()
	feed := f.state.Feed
	cursor := f.state.Since
	givenUp := f.state.GivenUp
	f.mu.Unlock()

	entries := 0
	dropped := 0 // failed entries that did not fit into the retry list
	for since := (time.Time{}); since.Before(cursor); {
		p, err := f.rereadPage(ctx, since)
		if err != nil {
			return
		}
		// If the source is now a different cluster, there is nothing to recheck: the main loop
		// restarts the cursor from the beginning.
		if p.clusterID != feed {
			break
		}

		p.entries = slices.DeleteFunc(p.entries, func(e Entry) bool { return !e.Timestamp.Before(cursor) })
		entries += len(p.entries)
		dropped += f.recheckEntries(ctx, p.entries)
		if ctx.Err() != nil {
			return
		}

		if p.atEnd() || len(p.entries) == 0 {
			break
		}
		since = p.nextSince(since)
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	r := &f.recheck
	r.urgentRunning = false
	r.endedAt = time.Now()
	r.entries = entries
	f.status.Rechecked = r.endedAt
	// Rereading the feed has also retried the versions that we had given up on. Update their count
	// to the number that failed this time and did not fit into the retry list.
	if dropped != givenUp {
		f.state.GivenUp += dropped - givenUp
		f.dirty = true
	}
}

// rereadPage requests a page of the feed, retrying until it succeeds. It returns an error only if
// ctx is done.
func (f *Follower) rereadPage(ctx context.Context, since time.Time) (sourcePage, error) {
	for failures := 1; ; failures++ {
		requestCtx, cancel := stall.WithBudget(ctx, time.Minute)
		p, err := readPage(requestCtx, f.config.Source,
			Query{Since: since, Limit: MaxLimit, Parts: true, Private: f.config.Private})
		cancel()
		if err == nil {
			f.updateStatus(func(*Status) { f.recheck.err, f.recheck.failures = nil, 0 })
			f.recordSourcePolicy(p)
			return p, nil
		}
		if ctx.Err() != nil {
			return p, err
		}

		err = fmt.Errorf("reread the feed from %s: %w", DisplayTime(since), err)
		f.updateStatus(func(*Status) { f.recheck.err, f.recheck.failures = err, failures })
		f.countFailure(err, failures)
		task.Sleep(ctx, backoff(failures))
	}
}

// recheckEntries copies any missing files for entries that the cursor has already passed. It
// returns the number of entries that failed and did not fit into the retry list.
func (f *Follower) recheckEntries(ctx context.Context, entries []Entry) (dropped int) {
	var wg sync.WaitGroup
	for _, e := range f.withoutRetries(entries) {
		if !f.entrySlots.Acquire(ctx) {
			break
		}

		wg.Go(func() {
			defer f.entrySlots.Release()
			err := f.copyEntry(ctx, e)
			if err == nil || ctx.Err() != nil || errors.Is(err, artifact.ErrPolicy) {
				return
			}

			f.mu.Lock()
			defer f.mu.Unlock()
			f.metrics.entries.WithLabelValues(outcomeOf(isPermanent(err))).Inc()
			// The follower stops reading new entries while the retry list is full, so a recheck may
			// fill only half of the list.
			halfFull := len(f.state.Retries) > f.maxRetries/2
			if halfFull || !f.addRetry(e, err, isPermanent(err), time.Now()) {
				dropped++
			}
		})
	}

	wg.Wait()
	return dropped
}

// withoutRetries filters out the entries that are already in the retry list, since those are
// retried on their own schedule. If the source now lists different files for such an entry, its
// retry is updated to fetch those.
func (f *Follower) withoutRetries(entries []Entry) []Entry {
	f.mu.Lock()
	defer f.mu.Unlock()

	retries := make(map[module.Version]*FailedEntry, len(f.state.Retries))
	for i := range f.state.Retries {
		failed := &f.state.Retries[i]
		retries[failed.module()] = failed
	}

	return slices.DeleteFunc(slices.Clone(entries), func(e Entry) bool {
		failed := retries[e.Module()]
		if failed != nil && failed.At.Equal(e.Timestamp) && !slices.Equal(failed.Parts, e.Parts) {
			failed.Parts = e.Parts
			failed.retryAt = time.Time{}
			f.dirty = true
		}
		return failed != nil
	})
}
