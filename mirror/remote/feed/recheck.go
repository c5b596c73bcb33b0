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
)

// A version behind the cursor can become available without a new entry: a policy or a waiver
// changes, an advisory is withdrawn, a hold ends, or a module is no longer private. That holds for
// the rules of the source and of the target. So the follower rereads the feed up to its cursor, and
// acquires the missing files. New entries are followed meanwhile.
//
// A recheck is urgent when this node begins to follow, and after a new policy on either side. Until
// it ends, the status does not call the copy complete. All other causes have no signal, so rechecks
// also repeat. The pause grows with the feed, which keeps their traffic at about 2 KB/s.
const (
	recheckPerEntry = 50 * time.Millisecond
	minRecheckPause = 10 * time.Second
	maxRecheckPause = 6 * time.Hour
	urgentPerEntry  = time.Millisecond // bounds the load while the source's nodes have different policies
)

// recheckState says when the next recheck is due. It is not saved: a new process rechecks anyway.
type recheckState struct {
	urgent       bool // the next recheck is urgent
	running      bool // an urgent recheck has begun and not succeeded yet
	sourcePolicy string
	targetPolicy int64
	ended        time.Time // when the last recheck ended, or when this node began to follow
	entries      int       // number of entries that the last recheck read
	err          error     // the error of the last request
	failures     int       // consecutive failures
}

func (r *recheckState) pending() bool { return r.urgent || r.running }

// sawPolicy records the policy under which the source made a page.
func (f *Follower) sawPolicy(p page) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r := &f.recheck; p.policy != "" && p.policy != r.sourcePolicy {
		r.sourcePolicy = p.policy
		r.urgent = r.urgent || !f.state.Since.IsZero()
	}
}

// runRechecks rechecks the feed whenever that is due, until ctx ends.
func (f *Follower) runRechecks(ctx context.Context) {
	for artifact.Sleep(ctx, time.Second) {
		if f.beginRecheck(f.config.Cluster.PolicyVersion(ctx)) {
			f.reread(ctx)
		}
	}
}

// beginRecheck reports whether a recheck is due, and then counts it as begun.
func (f *Follower) beginRecheck(targetPolicy int64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	r := &f.recheck
	if f.state.Feed == "" { // the public index hides nothing, and is too long to read again
		return false
	}
	if targetPolicy != r.targetPolicy {
		r.targetPolicy, r.urgent = targetPolicy, true
	}
	if f.status.State == StateWaiting || f.status.State == StateFailing { // the source has not answered
		return false
	}

	entries := time.Duration(max(r.entries, f.status.Entries))
	wait := min(max(entries*recheckPerEntry, f.minPause), maxRecheckPause)
	if r.urgent {
		wait = time.Duration(r.entries) * urgentPerEntry
	} else if f.config.Once || f.failing {
		return false
	}
	if time.Since(r.ended) < wait {
		return false
	}

	r.running, r.urgent = r.urgent, false
	return true
}

// reread acquires the entries before the cursor again. It repeats a failed request until ctx ends.
func (f *Follower) reread(ctx context.Context) {
	f.mu.Lock()
	feed, end, givenUp := f.state.Feed, f.state.Since, f.state.GivenUp
	f.mu.Unlock()

	entries, unlisted := 0, 0
	for since := (time.Time{}); since.Before(end); {
		p, err := f.rereadPage(ctx, since)
		if err != nil {
			return
		}
		if p.id != feed { // the cursor restarts at the beginning; see [Follower.rewind]
			break
		}

		p.entries = slices.DeleteFunc(p.entries, func(e Entry) bool { return !e.Timestamp.Before(end) })
		entries += len(p.entries)
		unlisted += f.acquireAgain(ctx, p.entries)
		if ctx.Err() != nil {
			return
		}

		if p.atEnd() || len(p.entries) == 0 {
			break
		}
		since = p.end(since)
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	r := &f.recheck
	r.running = false
	r.ended = time.Now()
	r.entries = entries
	f.status.Rechecked = r.ended
	if unlisted != givenUp { // the versions that were given up have just been tried again
		f.state.GivenUp += unlisted - givenUp
		f.dirty = true
	}
}

// rereadPage asks for a page until the source answers. It fails only when ctx ends.
func (f *Follower) rereadPage(ctx context.Context, since time.Time) (page, error) {
	for failures := 1; ; failures++ {
		asking, cancel := context.WithTimeout(ctx, time.Minute)
		p, err := readPage(asking, f.config.Source,
			Query{Since: since, Limit: MaxLimit, Parts: true, Private: f.config.Private})
		cancel()
		if err == nil {
			f.update(func(*Status) { f.recheck.err, f.recheck.failures = nil, 0 })
			f.sawPolicy(p)
			return p, nil
		}
		if ctx.Err() != nil {
			return p, err
		}

		err = fmt.Errorf("reread the feed from %s: %w", DisplayTime(since), err)
		f.update(func(*Status) { f.recheck.err, f.recheck.failures = err, failures })
		f.countFailure(err, failures)
		artifact.Sleep(ctx, backoff(failures))
	}
}

// acquireAgain acquires entries that the cursor has passed. It returns how many failed and did not
// fit into the retry list.
func (f *Follower) acquireAgain(ctx context.Context, entries []Entry) (unlisted int) {
	var all sync.WaitGroup
	for _, e := range f.withoutRetries(entries) {
		if !f.slots.Acquire(ctx) {
			break
		}

		all.Go(func() {
			defer f.slots.Release()
			err := f.acquire(ctx, e)
			if err == nil || ctx.Err() != nil || errors.Is(err, artifact.ErrPolicy) {
				return
			}

			f.mu.Lock()
			defer f.mu.Unlock()
			f.metrics.entries.WithLabelValues(outcomeOf(isRefusal(err))).Inc()
			// A full retry list stops the feed, so half of the list is reserved for new entries.
			if len(f.state.Retries) > f.maxRetries/2 || !f.addRetry(e, err, isRefusal(err), time.Now()) {
				unlisted++
			}
		})
	}

	all.Wait()
	return unlisted
}

// withoutRetries removes the entries that are in the retry list, which has its own schedule. Their
// next retry asks for the parts that the source offers now.
func (f *Follower) withoutRetries(entries []Entry) []Entry {
	f.mu.Lock()
	defer f.mu.Unlock()

	retries := make(map[module.Version]*FailedEntry, len(f.state.Retries))
	for i := range f.state.Retries {
		o := &f.state.Retries[i]
		retries[o.module()] = o
	}

	return slices.DeleteFunc(slices.Clone(entries), func(e Entry) bool {
		o := retries[e.Module()]
		if o != nil && o.At.Equal(e.Timestamp) && !slices.Equal(o.Parts, e.Parts) {
			o.Parts = e.Parts
			o.next = time.Time{}
			f.dirty = true
		}
		return o != nil
	})
}

// awaitRecheck waits until no urgent recheck is left, or ctx ends. It fails if the source keeps
// failing.
func (f *Follower) awaitRecheck(ctx context.Context) error {
	for {
		f.mu.Lock()
		r := f.recheck
		f.mu.Unlock()

		if r.failures >= onceFailures {
			return fmt.Errorf("follow %s: %w", f.config.Source, r.err)
		}
		if !r.pending() || !artifact.Sleep(ctx, leadEvery/10) {
			return nil
		}
	}
}
