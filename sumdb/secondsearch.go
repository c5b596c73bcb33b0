package sumdb

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"modmirror/mirror/base/task"
)

// While the newest committed head lacks the second signature, builds can fail. So a node takes any
// head that has it, from a lookup, a bundle or its own search, and does not wait for the next poll.

// keepSecondSignature makes h available to lookups, if h has the second signature and the newest
// committed head lacks it. The tree of h may be newer than that head's, the same, or older.
func (adv *advancer) keepSecondSignature(ctx context.Context, h head) error {
	if !h.hasSecond {
		return nil
	}

	current, err := adv.history.committed(ctx)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case current.hasSecond:
		return nil
	case h.N > current.N:
		return adv.advance(ctx, h)
	}

	if late, ok := adv.history.lateHeadWithSecond(ctx); ok && late.N >= h.N {
		return nil
	}
	if err := adv.commitOlder(ctx, h, current); err != nil {
		return err
	}
	adv.history.setLateNote(ctx, h)
	return nil
}

// commitOlder commits h, which is not newer than current, unless its tree is committed already.
func (adv *advancer) commitOlder(ctx context.Context, h, current head) error {
	if known, err := adv.history.committedBelow(ctx, h.N+1); err == nil && known.Tree == h.Tree {
		return nil
	}
	if err := adv.history.checkFrozen(ctx); err != nil {
		return err
	}

	proof, err := adv.history.proveConsistent(ctx, current, h, adv.trees.view(ctx, current.Tree))
	if err != nil {
		return err
	}
	return adv.config.Catalog.CommitTreeHead(ctx, adv.name, h.note, current.N, proof)
}

// watchSecondSignature searches for the second signature whenever the newest committed head lacks
// it, until ctx is done. The pause between searches grows from a second to a minute.
func (adv *advancer) watchSecondSignature(ctx context.Context) {
	if !adv.history.needsSecond {
		return
	}

	for pause := time.Second; task.Sleep(ctx, pause); {
		lacked := false
		err := adv.catchPanic("search for the second signature", func() error {
			current, err := adv.history.committed(ctx)
			if err != nil || current.hasSecond {
				return nil // the poll and the readiness check report errors
			}
			lacked = true
			return adv.searchSecondSignature(ctx, current)
		})
		if err != nil {
			adv.config.Log.Debug("no tree head with the second signature", "err", err)
		}

		if lacked {
			pause = min(2*pause, time.Minute)
		} else {
			pause = time.Second
		}
	}
}

// searchSecondSignature tries the newest heads of the sources and the peers, and the heads that are
// committed just before current.
func (adv *advancer) searchSecondSignature(ctx context.Context, current head) error {
	ctx, cancel := context.WithTimeout(ctx, latestTimeout+fetchTimeout)
	defer cancel()

	fromSources, sourcesErr := adv.latestHeads(ctx)
	fromPeers, peersErr := adv.peerHeads(ctx)
	errs := []error{sourcesErr, peersErr}
	for _, r := range slices.Concat(fromSources, fromPeers) {
		errs = append(errs, adv.keepSecondSignature(ctx, r.val))
	}

	// Another node may have committed an older head, which this node's caches do not know yet.
	errs = append(errs, adv.keepSecondSignature(ctx, adv.history.searchSigned(ctx, current)))
	return errors.Join(errs...)
}
