package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
)

// The catalog stores the newest signed tree head that the cluster trusts: the committed head. The
// first head is trusted on first use. After that, the head advances when a periodic poll finds a
// larger one (poll.go), or when a lookup returns a record beyond it.
//
// To advance from 300 to 400 records, for example, a node:
//
//  1. Fetches tiles of the larger tree, and keeps them in memory (staged).
//  2. Proves that the smaller tree is a prefix of it. If it is not, the database has forked.
//  3. Writes the tiles to disk.
//  4. Commits the new head with the proof. Without a quorum, the head stays in memory as a pending
//     head; see pending.go.
//
// For a lookup, the head is pending after step 2, so that it can share steps 3 and 4 with the
// publication of its record; see publish.go.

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
	// confirmedAt is when a source last confirmed the committed head, or nil if none has yet.
	confirmedAt atomic.Pointer[time.Time]
}

// headForRecord returns a tree head that covers the record with the given id. It prefers the newest
// committed head, to avoid unnecessary commits. Otherwise it returns a pending head, which may be
// h, the head that came with the record.
func (adv *advancer) headForRecord(ctx context.Context, id int64, h head) (head, error) {
	for range maxAdvances {
		current, err := adv.history.committed(ctx)
		if errors.Is(err, fs.ErrNotExist) {
			if current, err = adv.bootstrap(ctx); err != nil {
				adv.config.Log.Debug("no first tree head from /latest", "err", err)
				current, err = adv.commitFirst(ctx, h)
			}
		}
		if err != nil || current.N > id {
			return current, err
		}

		if waiting, ok := adv.history.pending.newestAbove(id); ok {
			return waiting, nil
		}
		if _, err := adv.extend(ctx, current, h, adv.trees.stagingView(ctx, h)); err != nil {
			return head{}, err
		}
	}
	return head{}, fmt.Errorf("tree head of %s is changing too quickly: %w", adv.name, artifact.ErrUnavailable)
}

// ensureHead returns the newest committed head. If there is none yet, it fetches and commits one.
func (adv *advancer) ensureHead(ctx context.Context) (head, error) {
	h, err := adv.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) && adv.config.Sync != nil && adv.history.sync(ctx) == nil {
		h, err = adv.history.committed(ctx)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return h, err
	}
	return adv.bootstrap(ctx)
}

// bootstrap commits the first validly signed head that any source returns (trust on first use).
func (adv *advancer) bootstrap(ctx context.Context) (head, error) {
	return doShared(ctx, adv.shared, "bootstrap", fetchTimeout, func(ctx context.Context) (head, error) {
		var err error
		for a := range ask(ctx, adv.sources, classLatest, adv.fetchLatest) {
			h, headErr := a.val, a.err
			if headErr == nil {
				h, headErr = adv.commitFirst(ctx, h)
			}
			if headErr == nil {
				return h, nil
			}
			err = worseError(err, notFoundAsUnavailable(headErr))
		}

		if err == nil {
			err = fmt.Errorf("no tree head of %s is committed, and there is no source for one: %w",
				adv.name, artifact.ErrUnavailable)
		}
		return head{}, err
	})
}

// commitFirst commits h as the database's first tree head, unless another node has already
// committed one. It returns whichever head is committed.
func (adv *advancer) commitFirst(ctx context.Context, h head) (head, error) {
	if h.N == 0 {
		return head{}, fmt.Errorf("%s is empty: %w", adv.name, artifact.ErrUnavailable)
	}

	// This node's catalog may be lagging, and lack a head that another node committed long ago.
	if err := adv.history.sync(ctx); err != nil {
		adv.config.Log.Debug("catalog has not caught up", "err", err)
	}
	if current, err := adv.history.committed(ctx); !errors.Is(err, fs.ErrNotExist) {
		return current, err
	}

	view := adv.trees.stagingView(ctx, h)
	// Even with no indexes, ReadHashes fetches the tree's partial tiles and verifies them against
	// the root.
	if _, err := view.ReadHashes(nil); err != nil {
		return head{}, err
	}
	if err := view.save(adv.config.Tiles.Put); err != nil {
		return head{}, err
	}

	// The first head extends no earlier tree, so pass size 0 and no consistency proof. ErrStale
	// means that another commit came first.
	err := adv.config.Catalog.CommitTreeHead(ctx, adv.name, h.note, 0, nil)
	switch {
	case err == nil:
		adv.config.Log.Info("first tree head, trusted on first use", "size", h.N, "root", h.Hash.String())
		adv.confirmedAt.Store(new(time.Now()))
		adv.metrics.size.Set(float64(h.N))
	case !errors.Is(err, artifact.ErrStale):
		return head{}, err
	}
	return adv.history.committed(ctx)
}

// fetchLatest asks s for its newest head.
func (adv *advancer) fetchLatest(ctx context.Context, s *source) (head, error) {
	msg, err := adv.sources.getShared(ctx, s, "/latest", maxSourceHead)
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
// that connect the two heads to disk, so that clients can still verify records that are served with
// the old head. If h contradicts the committed head, it reports a fork. Without a quorum or disk
// space, h is kept in memory until it can be committed; see pending.go.
func (adv *advancer) advance(ctx context.Context, h head) error {
	return adv.advanceUntil(ctx, h, h.N)
}

// advanceUntil is like [advancer.advance], but also stops if another commit brings the committed
// tree to the given size.
func (adv *advancer) advanceUntil(ctx context.Context, h head, size int64) error {
	if err := adv.history.checkFrozen(ctx); err != nil {
		return err
	}

	for range maxAdvances {
		current, err := adv.history.committed(ctx)
		if errors.Is(err, fs.ErrNotExist) {
			_, err = adv.commitFirst(ctx, h)
			return err
		}
		if err != nil {
			return err
		}
		if min(size, h.N) <= current.N {
			return nil
		}

		view := adv.trees.stagingView(ctx, h)
		proof, err := adv.history.proveConsistent(ctx, current, h, view)
		if err != nil {
			return err
		}

		err = view.save(adv.config.Tiles.Put)
		if err == nil {
			err = adv.config.Catalog.CommitTreeHead(ctx, adv.name, h.note, current.N, proof)
		}
		if errors.Is(err, artifact.ErrStale) {
			// Another commit came first. Catch up, or the next attempt may read the same stale
			// head.
			if newer, err := adv.history.committed(ctx); err == nil && newer.N > current.N {
				continue
			}
			if err := adv.history.sync(ctx); err != nil {
				adv.config.Log.Debug("catalog has not caught up", "err", err)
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

		adv.noteAdvance(current, h)
		return nil
	}
	return fmt.Errorf("tree head of %s is changing too quickly: %w", adv.name, artifact.ErrUnavailable)
}

// noteAdvance records that this node has moved the committed head, and has the connecting tiles.
func (adv *advancer) noteAdvance(from, to head) {
	adv.config.Log.Debug("tree head moved", "from", from.N, "to", to.N, "root", to.Hash.String())
	adv.metrics.advances.Inc()
	adv.metrics.size.Set(float64(to.N))
	adv.trees.storedEdges.Put(sizePair{older: from.N, newer: to.N}, true, noCost, noExpiry)
}
