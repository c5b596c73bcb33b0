package sumdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// Each node periodically asks all sources (proxies and the database) for their newest tree heads.
// This keeps the committed head current, and reveals a fork if two sources disagree.
//
// Each committed head stays in the catalog, and takes 4 KiB with a post-quantum signature. So a poll
// commits one only if the head has not moved for about an hour, however many nodes poll.

const pollInterval = time.Hour

// poll refreshes the head about once an hour until ctx is done.
func (adv *advancer) poll(ctx context.Context) {
	if len(adv.sources.upstreams) == 0 {
		return
	}

	var movedAt time.Time // when a lookup or another node moved the head; zero if not since the last poll
	for backoff := time.Second; ctx.Err() == nil; {
		step, wait := adv.pollOnce, jitter(pollInterval)
		if age := time.Since(movedAt); age < wait {
			step, wait = adv.checkLatest, wait-age
		}

		err := adv.catchPanic("refresh", func() error { return step(ctx) })
		if err != nil && ctx.Err() == nil {
			adv.config.Log.Warn("tree head not refreshed", "err", err)
			wait = min(jitter(backoff), wait)
			backoff = min(2*backoff, time.Minute)
		} else {
			backoff = time.Second
		}
		movedAt = adv.watchHead(ctx, wait)
	}
}

// watchHead waits for d. It returns when the committed head last moved meanwhile, to within a minute,
// or the zero time.
func (adv *advancer) watchHead(ctx context.Context, d time.Duration) (movedAt time.Time) {
	size := func() (n int64) {
		_ = adv.catchPanic("watch tree head", func() error { // the next poll reports any error
			h, err := adv.history.committed(ctx)
			n = h.N
			return err
		})
		return n
	}

	last := size()
	for ; d > 0 && ctx.Err() == nil; d -= time.Minute {
		task.Sleep(ctx, min(d, time.Minute))
		if n := size(); n > last {
			last, movedAt = n, time.Now()
		}
	}
	return movedAt
}

// checkLatest is like [advancer.refresh], but commits a head only for the signature of a new key.
func (adv *advancer) checkLatest(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, latestTimeout+fetchTimeout)
	defer cancel()

	current, err := adv.history.committed(ctx)
	if err != nil {
		return err
	}
	return adv.refreshOnce(ctx, func(h head) bool { return !current.hasKeysOf(h) })
}

func (adv *advancer) pollOnce(ctx context.Context) error {
	if _, err := adv.ensureHead(ctx); err != nil {
		return err
	}
	return adv.refreshIfOld(ctx)
}

// refreshIfOld calls refresh, unless a source has confirmed the head within the last notFoundTTL.
func (adv *advancer) refreshIfOld(ctx context.Context) error {
	if at := adv.confirmedAt.Load(); at != nil && time.Since(*at) < notFoundTTL {
		return nil
	}
	return adv.refresh(ctx)
}

// refresh asks every source for its newest head, commits the largest head that passes verification,
// and queues the others for a fork check, which detects sources that disagree. Concurrent calls
// share one run.
func (adv *advancer) refresh(ctx context.Context) error {
	timeout := latestTimeout + fetchTimeout
	_, err := doShared(ctx, adv.shared, "refresh", timeout, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, adv.refreshOnce(ctx, func(head) bool { return true })
	})
	return err
}

func (adv *advancer) refreshOnce(ctx context.Context, shouldCommit func(head) bool) error {
	if err := adv.history.checkFrozen(ctx); err != nil {
		return err
	}

	heads, worstErr := adv.latestHeads(ctx)
	for i, candidate := range heads {
		remaining := heads[i:]
		var err error
		if shouldCommit(candidate.val) {
			err = adv.advanceOne(ctx, candidate, len(remaining))
		}
		if errors.Is(err, errFrozen) {
			return err
		}
		if err != nil {
			worstErr = worseError(worstErr, err)
			continue
		}
		adv.noteRollback(ctx, candidate.val)

		// Queue the remaining heads for a fork check. They include the candidate itself, because
		// advanceOne does not check a head that is no larger than the committed head.
		for _, r := range remaining {
			adv.history.keepIfLateNote(ctx, r.val)
			adv.forkWatch.enqueue(r.val)
		}
		adv.confirmedAt.Store(new(time.Now()))
		return nil
	}

	if worstErr != nil {
		return worstErr
	}
	return fmt.Errorf("no source for the tree head of %s: %w", adv.name, artifact.ErrUnavailable)
}

// latestHeads asks all sources for their newest heads, waiting at most latestTimeout, and returns
// them largest first. If some sources fail, it also returns the most serious error.
func (adv *advancer) latestHeads(ctx context.Context) (heads []result[head], err error) {
	ctx, cancel := context.WithTimeout(ctx, latestTimeout)
	defer cancel()

	for _, r := range adv.askAll(ctx, adv.sources.upstreams, adv.fetchLatest) {
		isEmptyTree := r.err == nil && r.val.N == 0
		if r.unsupported || isEmptyTree {
			continue
		}
		if r.err == nil {
			heads = append(heads, r)
			continue
		}

		if errors.Is(r.err, context.DeadlineExceeded) && ctx.Err() != nil {
			r.source.demoteAfterTimeout(classLatest, latestTimeout)
		}
		err = worseError(err, notFoundAsUnavailable(r.err))
	}
	return heads, err
}

// askAll queries the listed sources concurrently, and returns the results, largest head first.
// Among heads of one size, the one with the best signatures comes first.
func (adv *advancer) askAll(ctx context.Context, list []*source,
	latest func(context.Context, *source) (head, error)) []result[head] {
	results := make([]result[head], len(list))
	var wg sync.WaitGroup
	for i, s := range list {
		wg.Go(func() { results[i] = askOne(ctx, adv.sources, s, latest) })
	}
	wg.Wait()

	slices.SortStableFunc(results, func(a, b result[head]) int {
		return cmp.Or(cmp.Compare(b.val.N, a.val.N), cmp.Compare(b.val.signatureRank(), a.val.signatureRank()))
	})
	return results
}

// advanceOne tries to verify and commit the tree head in r. Because n heads remain to be tried, it
// uses at most 1/n of the remaining time.
func (adv *advancer) advanceOne(ctx context.Context, r result[head], n int) error {
	ctx, cancel := context.WithTimeout(ctx, timeShare(ctx, fetchTimeout, n))
	defer cancel()

	err := adv.advance(ctx, r.val)
	if isInvalid(err) {
		adv.config.Log.Warn("invalid tree head", "source", r.source.String(), "size", r.val.N, "err", err)
		r.source.setError(err)
	}
	return err
}

// noteRollback increments the rollback metric if h, the largest usable head that any source
// returned, is older than the committed head.
func (adv *advancer) noteRollback(ctx context.Context, h head) {
	if current, err := adv.history.committed(ctx); err == nil && h.N < current.N {
		adv.metrics.rollbacks.Inc()
		adv.config.Log.Debug("sources have an older tree head", "size", h.N, "committed", current.N)
	}
}
