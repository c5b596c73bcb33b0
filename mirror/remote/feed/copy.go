package feed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"modmirror/mirror/artifact"
)

// entryResult is the result for one entry of a page.
type entryResult struct {
	index int
	err   error
}

// copyPage copies the entries of p concurrently, advancing the cursor to the first unfinished one.
//
// After stuckAfter consecutive failures it assumes an outage and returns an error, and the caller
// rereads the rest of the page. Even then the first unfinished entry is added to the retry list, so
// that a run of permanently failing entries cannot block the feed.
func (f *Follower) copyPage(ctx context.Context, p page) error {
	if p.atEnd() && len(p.entries) == 0 {
		f.advance(p, 0)
		return nil
	}

	done := make([]bool, len(p.entries))
	results := make(chan entryResult, f.config.Parallel)
	var (
		next   int   // index of the next entry to start
		low    int   // index of the first unfinished entry
		active int   // entries in progress
		stuck  error // the error that aborts the page; once set, no more entries are started
	)
	for {
		mayStart := stuck == nil && ctx.Err() == nil
		if mayStart && next < len(p.entries) && active < f.config.Parallel {
			i := next
			go func() { results <- entryResult{i, f.acquireInSlot(ctx, p.entries[i])} }()
			next++
			active++
			continue
		}
		if active == 0 {
			break
		}

		r := <-results
		active--
		if ctx.Err() != nil && r.err != nil {
			continue // a canceled entry is neither a success nor a failure
		}

		if isFailure(r.err) {
			f.failures++
		} else {
			f.failures = 0
		}
		if f.failures >= stuckAfter {
			readAgain := stuck != nil || r.index > low
			stuck = r.err
			if readAgain {
				continue
			}
		}

		done[r.index] = f.record(p.entries[r.index], r.err)
		if !done[r.index] {
			stuck = r.err
		}

		for low < len(done) && done[low] {
			low++
		}
		f.advance(p, low)
		f.save(false)
		f.logProgress(false)
	}
	return stuck
}

// isFailure reports whether err may indicate an outage, as opposed to a problem with just one
// version.
func isFailure(err error) bool {
	return err != nil && !isRefusal(err) && !errors.Is(err, artifact.ErrPolicy)
}

// acquireInSlot waits until fewer than [Config.Parallel] entries are being copied, and then copies
// e.
func (f *Follower) acquireInSlot(ctx context.Context, e Entry) error {
	if !f.slots.Acquire(ctx) {
		return context.Cause(ctx)
	}
	defer f.slots.Release()
	return f.acquire(ctx, e)
}

// acquire copies each published part of an entry (info, go.mod, zip) to the target.
func (f *Follower) acquire(ctx context.Context, e Entry) (err error) {
	var partErrs []error
	defer func() {
		if p := recover(); p != nil { // a bug with one entry must not stop the others
			err = joinPartErrors(append(partErrs, fmt.Errorf("panic: %v", p)))
		}
	}()

	for _, k := range e.Kinds() {
		if err := f.acquirePart(ctx, e, k); err != nil {
			partErrs = append(partErrs, err)
		}
	}
	return joinPartErrors(partErrs)
}

// joinPartErrors combines the errors of an entry's parts. The follower skips an entry whose error
// matches [artifact.ErrPolicy]. If a part has failed temporarily, the entry must be retried
// instead, so the policy errors of the other parts are left out.
func joinPartErrors(errs []error) error {
	if slices.ContainsFunc(errs, isFailure) {
		errs = slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, artifact.ErrPolicy) })
	}
	return errors.Join(errs...)
}

func (f *Follower) acquirePart(ctx context.Context, e Entry, k artifact.Kind) error {
	if k == artifact.Zip {
		if !f.zips.Acquire(ctx) {
			return context.Cause(ctx)
		}
		defer f.zips.Release()
	}
	return f.config.Target.Acquire(ctx, e.Module(), k)
}

// advance moves the cursor to the page's first unfinished entry, whose index is low. If all entries
// are finished, it moves the cursor past the page.
func (f *Follower) advance(p page, low int) {
	f.mu.Lock()
	defer f.mu.Unlock()

	since, through := f.state.Since, f.state.Through
	if low < len(p.entries) {
		since = p.entries[low].Timestamp
		if low > 0 {
			through = p.entries[low-1].Timestamp
		}
	} else {
		since = p.end(since)
		if p.through.After(through) {
			through = p.through
		} else if p.through.IsZero() && low > 0 {
			through = p.entries[low-1].Timestamp
		}
	}

	f.dirty = f.dirty || !since.Equal(f.state.Since)
	f.state.Since, f.state.Through = since, through
	f.status.Through = through
	if p.behind >= 0 {
		f.status.Behind = p.behind + int64(len(p.entries)-low)
	}
}

// record updates the statistics and the retry list with the result of copying e. It reports whether
// the cursor may move past e, which requires that e is either finished or queued for a retry.
func (f *Follower) record(e Entry, err error) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.status.Entries++
	switch {
	case err == nil:
		f.removeRetry(e)
		f.metrics.entries.WithLabelValues(outcomeDone).Inc()
		return true
	case errors.Is(err, artifact.ErrPolicy):
		f.skip(e)
		return true
	}

	refused := isRefusal(err)
	f.metrics.entries.WithLabelValues(outcomeOf(refused)).Inc()
	return f.addRetry(e, err, refused, time.Now())
}

// skip records that the target's rules exclude e. The caller holds mu.
func (f *Follower) skip(e Entry) {
	f.status.Skipped++
	f.removeRetry(e)
	f.metrics.entries.WithLabelValues(outcomeSkipped).Inc()
}
