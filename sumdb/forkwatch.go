package sumdb

import (
	"context"
	"errors"
	"io/fs"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/base/lru"
)

// An anchor is an older tree head whose rightmost tiles have since filled up. Lookups prefer
// anchors, because full tiles also suit clients that know a newer tree. A head qualifies once the
// tree has reached the next multiple of 1<<anchorBits records, which fills the tiles on the lowest
// two levels. For example, a head of size 70,000 qualifies at 131,072 records. A "deep" anchor uses
// deepBits instead, so its tiles are full on three levels.
const (
	anchorBits = 2 * tileHeight
	deepBits   = 3 * tileHeight
)

// forkWatch checks, in the background, the signed heads that sources have returned but that are not
// committed. Such a head may reveal a fork, or make a better anchor: an older head that lookups
// prefer to the newest one (see [anchorBits]).
type forkWatch struct {
	*shared
	trees   *trees
	history *history
	queue   chan head                  // heads to check
	seen    lru.Cache[tlog.Tree, bool] // heads that passed the check
}

func newForkWatch(common *shared, t *trees, hist *history) *forkWatch {
	return &forkWatch{
		shared:  common,
		trees:   t,
		history: hist,
		queue:   make(chan head, 64),
		seen:    lru.New[tlog.Tree, bool](seenHeadsBytes),
	}
}

// enqueue schedules a check of the validly signed head h. It never blocks.
func (w *forkWatch) enqueue(h head) {
	if h.N == 0 || w.isChecked(h) {
		return
	}

	select {
	case w.queue <- h:
	default:
		w.metrics.headChecked("dropped")
	}
}

func (w *forkWatch) isChecked(h head) bool {
	_, passed := w.seen.Get(h.Tree)
	_, acknowledged := w.history.acknowledged.Get(h.Tree)
	return passed || acknowledged
}

// watch checks the queued heads until ctx is done.
func (w *forkWatch) watch(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case h := <-w.queue:
			if w.isChecked(h) {
				continue
			}

			ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
			outcome := "failed"
			err := w.catchPanic("check tree head", func() (err error) {
				outcome, err = w.check(ctx, h)
				return err
			})
			cancel()

			w.metrics.headChecked(outcome)
			if err == nil {
				w.seen.Put(h.Tree, true, noCost, noExpiry)
			} else if !errors.Is(err, errFrozen) {
				w.config.Log.Warn("tree head not checked", "source", h.from, "size", h.N, "err", err)
			}
		}
	}
}

// check verifies that h is consistent with the committed head. It also commits h if that gives
// lookups a better older head to use (see "Anchors" in the package comment). The returned outcome
// is a metric label.
func (w *forkWatch) check(ctx context.Context, h head) (outcome string, err error) {
	if err := w.history.checkFrozen(ctx); err != nil {
		return "frozen", err
	}

	current, err := w.history.committed(ctx)
	if err != nil {
		return "failed", err
	}
	if h.N > current.N {
		return w.checkNewer(ctx, h)
	}

	proof, err := w.history.proveConsistent(ctx, current, h, w.trees.view(ctx, current.Tree))
	if err != nil {
		return outcomeOf(err), err
	}
	w.trees.storedEdges.Put(sizePair{older: h.N, newer: current.N}, true, noCost, noExpiry)

	if better, err := w.isBetterAnchor(ctx, h, current); err != nil || !better {
		return "consistent", err
	}
	if err := w.config.Catalog.CommitTreeHead(ctx, w.name, h.note, current.N, proof); err != nil {
		// The committed head may have moved. We will check h again when a source next returns it.
		return "failed", err
	}
	w.config.Log.Debug("older tree head kept as an anchor", "size", h.N, "newest", current.N)
	return "anchor", nil
}

// checkNewer is like check, for a head that is newer than the committed one. It verifies that h is
// consistent with the newest head that this node knows, whether committed or not.
func (w *forkWatch) checkNewer(ctx context.Context, h head) (outcome string, err error) {
	known, err := w.history.newest(ctx)
	if err != nil {
		return "failed", err
	}

	v := w.trees.stagingView(ctx, h)
	if h.N <= known.N {
		v = w.trees.view(ctx, known.Tree)
	}
	if _, err := w.history.proveConsistent(ctx, known, h, v); err != nil {
		return outcomeOf(err), err
	}
	return "consistent", nil
}

func outcomeOf(err error) string {
	if errors.Is(err, errFrozen) {
		return "fork"
	}
	return "failed"
}

// isBetterAnchor reports whether h qualifies as an anchor or a deep anchor of the newest head, and
// is newer than the existing anchor of that kind without losing signatures. See [anchorBits] for
// both terms.
func (w *forkWatch) isBetterAnchor(ctx context.Context, h, current head) (bool, error) {
	for _, bits := range []uint{anchorBits, deepBits} {
		if h.N>>bits >= current.N>>bits {
			continue
		}

		old, err := w.history.anchor(ctx, current, bits)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
		if h.N > old.N && !old.hasMoreKeysThan(h) { // old.N is 0 if there is no anchor yet
			return true, nil
		}
	}
	return false, nil
}
