package sumdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
)

// The catalog stores the newest signed tree head that the cluster trusts: the committed head,
// called now in the code. The first head is trusted on first use. After that, the head advances
// when a periodic poll finds a larger one, or when a lookup returns a record beyond it.
//
// To advance from 300 to 400 records, for example, a node:
//
//  1. Fetches tiles of the larger tree, and keeps them in memory (staged).
//  2. Proves that the smaller tree is a prefix of it. If it is not, the database has forked.
//  3. Writes the tiles to disk.
//  4. Commits the new head with the proof. Without a quorum, the head stays in memory as a pending
//     head; see pending.go.

// maxAdvances limits the attempts to commit a newer tree head. An attempt fails if another node or
// lookup commits one first.
const maxAdvances = 8

// advancer commits the database's first tree head, and newer ones as they appear. If a verified
// head cannot be committed yet, it is kept in memory until it can.
type advancer struct {
	*shared
	sources   *sources
	trees     *trees
	history   *history
	forkWatch *forkWatch
	// checked is when a source last confirmed the committed head, in Unix nanoseconds. It is zero
	// if none has yet.
	checked atomic.Int64
}

// headFor returns a tree head that covers the record with the given id. It prefers the newest
// committed head, to avoid unnecessary commits. Otherwise it commits h, the head that came with the
// record. Without a quorum, it returns a head that is verified but not yet committed.
func (adv *advancer) headFor(ctx context.Context, id int64, h head) (head, error) {
	for range maxAdvances {
		now, err := adv.history.committed(ctx)
		if errors.Is(err, fs.ErrNotExist) {
			if now, err = adv.bootstrap(ctx); err != nil {
				adv.Log.Debug("no first tree head from /latest", "err", err)
				now, err = adv.commitFirst(ctx, h)
			}
		}
		if err != nil || now.N > id {
			return now, err
		}

		now, err = adv.headBeyond(ctx, id, h)
		if err != nil || now.N > id {
			return now, err
		}
	}
	return head{}, fmt.Errorf("tree head of %s moves too fast: %w", adv.name, artifact.ErrUnavailable)
}

// ensureHead returns the newest committed head. If there is none yet, it fetches and commits one.
func (adv *advancer) ensureHead(ctx context.Context) (head, error) {
	h, err := adv.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) && adv.Sync != nil && adv.history.sync(ctx) == nil {
		h, err = adv.history.committed(ctx)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return h, err
	}
	return adv.bootstrap(ctx)
}

// bootstrap commits the first validly signed head that any source returns (trust on first use).
func (adv *advancer) bootstrap(ctx context.Context) (head, error) {
	v, err := adv.doShared(ctx, "bootstrap", fetchBudget, func(ctx context.Context) (any, error) {
		var err error
		for a := range ask(ctx, adv.sources, classLatest, adv.latest) {
			h, headErr := a.val, a.err
			if headErr == nil {
				h, headErr = adv.commitFirst(ctx, h)
			}
			if headErr == nil {
				return h, nil
			}
			err = worse(err, notAbsent(headErr))
		}

		if err == nil {
			err = fmt.Errorf("no tree head of %s is committed, and there is nowhere to ask for one: %w",
				adv.name, artifact.ErrUnavailable)
		}
		return head{}, err
	})
	if err != nil {
		return head{}, err
	}
	return v.(head), nil
}

// commitFirst commits h as the database's first tree head, unless another node has already
// committed one. It returns whichever head is committed.
func (adv *advancer) commitFirst(ctx context.Context, h head) (head, error) {
	if h.N == 0 {
		return head{}, fmt.Errorf("%s is empty: %w", adv.name, artifact.ErrUnavailable)
	}

	// This node's catalog may be lagging, and lack a head that another node committed long ago.
	if err := adv.history.sync(ctx); err != nil {
		adv.Log.Debug("catalog has not caught up", "err", err)
	}
	if now, err := adv.history.committed(ctx); !errors.Is(err, fs.ErrNotExist) {
		return now, err
	}

	view := adv.trees.stage(ctx, h)
	// Reading no hashes still fetches the tree's partial tiles and verifies them against the root.
	if _, err := view.ReadHashes(nil); err != nil {
		return head{}, err
	}
	if err := view.save(adv.Tiles.Put); err != nil {
		return head{}, err
	}

	switch err := adv.Catalog.CommitTreeHead(ctx, adv.name, h.note, 0, nil); {
	case err == nil:
		adv.Log.Info("first tree head, trusted on first use", "size", h.N, "root", h.Hash.String())
		adv.checked.Store(time.Now().UnixNano())
		adv.metrics.size.Set(float64(h.N))
	case !errors.Is(err, artifact.ErrStale):
		return head{}, err
	}
	return adv.history.committed(ctx)
}

// latest asks s for its newest head.
func (adv *advancer) latest(ctx context.Context, s *source) (head, error) {
	msg, err := adv.sources.getShared(ctx, s, "/latest", artifact.MaxTreeHead)
	if err != nil {
		return head{}, err
	}

	h, err := adv.history.openHead(msg)
	if err != nil {
		err = fmt.Errorf("%s: %w", s, err)
		s.setError(err)
	}
	h.from = s.String()
	return h, err
}

// advance moves the committed head to h, if h is larger. Before committing, it writes the tiles
// that connect the two heads to disk, so that the old head can still be served as an anchor. If h
// contradicts the committed head, it reports a fork. Without a quorum or disk space, h becomes a
// pending head.
func (adv *advancer) advance(ctx context.Context, h head) error {
	if err := adv.history.checkFrozen(ctx); err != nil {
		return err
	}

	for range maxAdvances {
		now, err := adv.history.committed(ctx)
		if errors.Is(err, fs.ErrNotExist) {
			_, err = adv.commitFirst(ctx, h)
			return err
		}
		if err != nil {
			return err
		}
		if h.N <= now.N {
			return nil
		}

		view := adv.trees.stage(ctx, h)
		proof, err := adv.history.consistent(ctx, now, h, view)
		if err != nil {
			return err
		}

		err = view.save(adv.Tiles.Put)
		if err == nil {
			err = adv.Catalog.CommitTreeHead(ctx, adv.name, h.note, now.N, proof)
		}
		if errors.Is(err, artifact.ErrStale) {
			// Another commit came first. Catch up, or the next attempt may read the same stale
			// head.
			if err := adv.history.sync(ctx); err != nil {
				adv.Log.Debug("catalog has not caught up", "err", err)
			}
			continue
		}
		if commitMustWait(err) {
			if err := adv.addPending(ctx, h, view); err != nil {
				return err
			}
		}
		if err != nil {
			return fmt.Errorf("commit tree head of %d records: %w", h.N, err)
		}

		adv.Log.Info("tree head moved", "from", now.N, "to", h.N, "root", h.Hash.String())
		adv.metrics.advances.Inc()
		adv.metrics.size.Set(float64(h.N))
		adv.trees.ready.Put([2]int64{now.N, h.N}, true, 0, 0)
		return nil
	}
	return fmt.Errorf("tree head of %s moves too fast: %w", adv.name, artifact.ErrUnavailable)
}

// refresh asks every source for its newest head, commits the largest that it can prove, and queues
// the others for a check. That detects sources that show different histories.
func (adv *advancer) refresh(ctx context.Context) error {
	_, err := adv.doShared(ctx, "refresh", latestBudget+fetchBudget, func(ctx context.Context) (any, error) {
		if err := adv.history.checkFrozen(ctx); err != nil {
			return nil, err
		}

		heads, err := adv.latestHeads(ctx)
		moved := false
		for i, r := range heads {
			if !moved {
				advanceErr := adv.advanceOne(ctx, r, len(heads)-i)
				if errors.Is(advanceErr, errFrozen) {
					return nil, advanceErr
				}
				if advanceErr != nil {
					err = worse(err, advanceErr)
					continue
				}

				adv.noteRollback(ctx, r.val)
				moved = true
			}
			// Queue every head for a fork check, including the one just passed to advanceOne. That
			// call returns without checking a head that is no larger than the committed one.
			adv.forkWatch.enqueue(r.val)
		}

		if !moved && err == nil {
			err = fmt.Errorf("no source for the tree head of %s: %w", adv.name, artifact.ErrUnavailable)
		}
		if !moved {
			return nil, err
		}
		adv.checked.Store(time.Now().UnixNano())
		return nil, nil
	})
	return err
}

// latestHeads asks all sources for their newest heads, waiting at most latestBudget, and returns
// them largest first. If some sources fail, it also returns the most serious error.
func (adv *advancer) latestHeads(ctx context.Context) (heads []result[head], err error) {
	ctx, cancel := context.WithTimeout(ctx, latestBudget)
	defer cancel()

	for _, r := range adv.askAll(ctx, adv.sources.list, adv.latest) {
		switch {
		case r.unsupported, r.err == nil && r.val.N == 0:
		case r.err == nil:
			heads = append(heads, r)
		case errors.Is(r.err, context.DeadlineExceeded) && ctx.Err() != nil:
			r.source.demoteSilent(classLatest, latestBudget)
			fallthrough
		default:
			err = worse(err, notAbsent(r.err))
		}
	}
	return heads, err
}

// askAll queries the listed sources concurrently, and returns the results, largest head first.
func (adv *advancer) askAll(ctx context.Context, list []*source,
	latest func(context.Context, *source) (head, error)) []result[head] {
	results := make([]result[head], len(list))
	var wg sync.WaitGroup
	for i, s := range list {
		wg.Go(func() { results[i] = askOne(ctx, adv.sources, s, latest) })
	}
	wg.Wait()

	slices.SortStableFunc(results, func(a, b result[head]) int { return cmp.Compare(b.val.N, a.val.N) })
	return results
}

// advanceOne tries to advance to the head in r. Because n heads remain to be tried, it uses at most
// 1/n of the remaining time.
func (adv *advancer) advanceOne(ctx context.Context, r result[head], n int) error {
	ctx, cancel := context.WithTimeout(ctx, timeShare(ctx, fetchBudget, n))
	defer cancel()

	err := adv.advance(ctx, r.val)
	if isInvalid(err) {
		adv.Log.Warn("invalid tree head", "source", r.source.String(), "size", r.val.N, "err", err)
		r.source.setError(err)
	}
	return err
}

// noteRollback counts a rollback if h, the largest head of all sources, is older than the committed
// one.
func (adv *advancer) noteRollback(ctx context.Context, h head) {
	if now, err := adv.history.committed(ctx); err == nil && h.N < now.N {
		adv.metrics.rollbacks.Inc()
		adv.Log.Debug("sources have an older tree head", "size", h.N, "committed", now.N)
	}
}

// refreshIfOld calls refresh, unless a source has confirmed the head within the last absentFor.
func (adv *advancer) refreshIfOld(ctx context.Context) error {
	if at := adv.checked.Load(); at != 0 && time.Since(time.Unix(0, at)) < absentFor {
		return nil
	}
	return adv.refresh(ctx)
}

// poll refreshes the head every HeadInterval until ctx is done.
func (adv *advancer) poll(ctx context.Context) {
	if len(adv.sources.list) == 0 {
		return
	}

	for retry := time.Second; ctx.Err() == nil; {
		wait := jitter(adv.HeadInterval)
		err := adv.catchPanic("refresh", func() error { return adv.pollOnce(ctx) })
		if err != nil && ctx.Err() == nil {
			adv.Log.Warn("tree head not refreshed", "err", err)
			wait = min(jitter(retry), wait)
			retry = min(2*retry, time.Minute)
		} else {
			retry = time.Second
		}
		artifact.Sleep(ctx, wait)
	}
}

func (adv *advancer) pollOnce(ctx context.Context) error {
	if _, err := adv.ensureHead(ctx); err != nil {
		return err
	}
	return adv.refreshIfOld(ctx)
}
