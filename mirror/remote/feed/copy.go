package feed

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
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
// After outageThreshold consecutive failures it assumes an outage and returns an error, and the
// caller rereads the rest of the page. Even then the entry at the cursor can be added to the retry
// list, so that a run of permanently failing entries cannot block the feed.
func (f *Follower) copyPage(ctx context.Context, p sourcePage) error {
	if p.atEnd() && len(p.entries) == 0 {
		f.advanceCursor(p, 0)
		return nil
	}

	done := make([]bool, len(p.entries))
	results := make(chan entryResult, f.config.Parallel)
	var (
		next         int   // index of the next entry to start
		firstPending int   // index of the first unfinished entry
		active       int   // entries in progress
		abortErr     error // the error that aborts the page; once set, no more entries are started
	)
	for {
		mayStart := abortErr == nil && ctx.Err() == nil
		if mayStart && next < len(p.entries) && active < f.config.Parallel {
			i := next
			go func() { results <- entryResult{index: i, err: f.copyEntryLimited(ctx, p.entries[i])} }()
			next++
			active++
			continue
		}
		if active == 0 {
			break
		}

		result := <-results
		active--
		if ctx.Err() != nil && result.err != nil {
			continue // a canceled entry is neither a success nor a failure
		}

		if isTemporary(result.err) {
			f.failures++
		} else {
			f.failures = 0
		}
		if f.failures >= outageThreshold {
			// Assume an outage, and leave the entry unfinished so that it is read again. However,
			// if the entry at the cursor is the first to abort the page, add it to the retry list,
			// so that the cursor still moves.
			readAgain := abortErr != nil || result.index > firstPending
			abortErr = result.err
			if readAgain {
				continue
			}
		}

		done[result.index] = f.recordResult(p.entries[result.index], result.err)
		if !done[result.index] {
			abortErr = result.err
		}

		for firstPending < len(done) && done[firstPending] {
			firstPending++
		}
		f.advanceCursor(p, firstPending)
		f.save(rateLimited)
		f.logProgress(rateLimited)
	}
	return abortErr
}

// isTemporary reports whether err may indicate an outage, as opposed to a problem with just one
// version.
func isTemporary(err error) bool {
	return err != nil && !isPermanent(err) && !errors.Is(err, artifact.ErrPolicy)
}

// isPermanent reports whether a retry would probably fail in the same way.
func isPermanent(err error) bool {
	if errors.Is(err, artifact.ErrUnavailable) {
		return false
	}
	classes := []error{artifact.ErrVerification, artifact.ErrConflict, artifact.ErrMalformed, fs.ErrNotExist}
	return slices.ContainsFunc(classes, func(class error) bool { return errors.Is(err, class) })
}

// copyEntryLimited waits until fewer than [Config.Parallel] entries are being copied, and then
// copies e.
func (f *Follower) copyEntryLimited(ctx context.Context, e Entry) error {
	if !f.entrySlots.Acquire(ctx) {
		return context.Cause(ctx)
	}
	defer f.entrySlots.Release()
	return f.copyEntry(ctx, e)
}

// copyEntry copies each published part of an entry (info, go.mod, zip) to the target.
func (f *Follower) copyEntry(ctx context.Context, e Entry) (err error) {
	var partErrs []error
	defer func() {
		if p := recover(); p != nil { // a bug with one entry must not stop the others
			err = joinPartErrors(append(partErrs, fmt.Errorf("panic: %v", p)))
		}
	}()

	for _, k := range e.Kinds() {
		if err := f.copyPart(ctx, e, k); err != nil {
			partErrs = append(partErrs, err)
		}
	}
	return joinPartErrors(partErrs)
}

// joinPartErrors combines the errors of an entry's parts. The follower skips an entry whose error
// matches [artifact.ErrPolicy]. If a part has failed temporarily, the entry must be retried
// instead, so the policy errors of the other parts are left out.
func joinPartErrors(errs []error) error {
	if slices.ContainsFunc(errs, isTemporary) {
		errs = slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, artifact.ErrPolicy) })
	}
	return errors.Join(errs...)
}

func (f *Follower) copyPart(ctx context.Context, e Entry, k artifact.Kind) error {
	if k == artifact.Zip {
		if !f.zipSlots.Acquire(ctx) {
			return context.Cause(ctx)
		}
		defer f.zipSlots.Release()
	}
	return f.config.Target.Acquire(ctx, e.Module(), k)
}

// recordResult updates the statistics and the retry list with the result of copying e. It reports
// whether the cursor may move past e, which requires that e is either finished or queued for a
// retry.
func (f *Follower) recordResult(e Entry, err error) bool {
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

	refused := isPermanent(err)
	f.metrics.entries.WithLabelValues(outcomeOf(refused)).Inc()
	return f.addRetry(e, err, refused, time.Now())
}

// skip records that the target's rules exclude e. The caller must hold f.mu.
func (f *Follower) skip(e Entry) {
	f.status.Skipped++
	f.removeRetry(e)
	f.metrics.entries.WithLabelValues(outcomeSkipped).Inc()
}
