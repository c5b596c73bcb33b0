package sumdb

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

const maxPending = 64

// pendingHeads lists the verified tree heads that are newer than the committed head. A head is
// added if it comes with a lookup or from a peer, or if it cannot be committed yet, for example
// without a quorum. The list is kept in memory only.
//
// Before a head is added, it is proven consistent with the committed head and with the previous
// pending head. A proof against a pending head is therefore valid even if the head is never
// committed.
type pendingHeads struct {
	mu    sync.Mutex
	heads []pendingHead // guarded by mu; sorted by size
	wake  task.Signal   // wakes runPending
}

type pendingHead struct {
	head
	// used is set if a record's proof refers to this head, and its commit has failed. The head is
	// then committed in the background, even if a newer one is committed first.
	used bool
}

// newestAbove returns the newest pending head if its tree has more than n records.
func (p *pendingHeads) newestAbove(n int64) (head, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.hasAbove(n) {
		return head{}, false
	}
	return p.heads[len(p.heads)-1].head, true
}

// useForRecord returns the newest pending head if it covers the record with the given id. It marks
// the head as used, so that the head will be committed.
func (p *pendingHeads) useForRecord(id int64) (head, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.hasAbove(id) {
		return head{}, false
	}

	newest := &p.heads[len(p.heads)-1]
	newest.used = true
	p.wake.Notify()
	return newest.head, true
}

// hasAbove reports whether a pending head has more than n records. The caller must hold mu.
func (p *pendingHeads) hasAbove(n int64) bool {
	return len(p.heads) > 0 && p.heads[len(p.heads)-1].N > n
}

// add appends h if it is newer than last, the newest head in the list. Unless last is marked as used, h
// replaces it. The caller must have verified that the two are consistent, so add returns false if
// another head has become the newest.
func (p *pendingHeads) add(h, last head) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	n := len(p.heads)
	if n > 0 && p.heads[n-1].Tree != last.Tree {
		return false
	}
	if n > 0 && last.N >= h.N {
		return true
	}

	switch {
	case n > 0 && !p.heads[n-1].used:
		p.heads = p.heads[:n-1]
	case n == maxPending:
		// The list is full, so drop the oldest head. DB.Commit will prove any records that depend
		// on it against a newer one.
		p.heads = slices.Delete(p.heads, 0, 1)
	}
	p.heads = append(p.heads, pendingHead{head: h})
	p.wake.Notify()
	return true
}

func (p *pendingHeads) all() []pendingHead {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.heads)
}

func (p *pendingHeads) remove(tree tlog.Tree) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.heads = slices.DeleteFunc(p.heads, func(h pendingHead) bool { return h.Tree == tree })
}

// clear removes all pending heads. It is called after a fork, because they may belong to the
// history that the database has abandoned. No source would then have their tiles, and each head
// would freeze the database again after the operator acknowledged the fork. DB.Commit computes new
// proofs for their records.
func (p *pendingHeads) clear() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.heads = nil
}

// extend proves that h extends a trusted head, and adds it to the pending heads. v must be a staging
// view of h.
func (adv *advancer) extend(ctx context.Context, trusted, h head, v *view) (tlog.TreeProof, error) {
	if err := adv.history.checkFrozen(ctx); err != nil {
		return nil, err
	}

	proof, err := adv.history.proveConsistent(ctx, trusted, h, v)
	if err != nil {
		return nil, err
	}
	return proof, adv.addPending(ctx, h, v)
}

// addPending adds h to the pending heads; v must be a view of its tree. The caller has proven h
// consistent with the committed head. If h contradicts a pending head, that is reported as a fork
// even though neither is committed.
func (adv *advancer) addPending(ctx context.Context, h head, v *view) error {
	for ctx.Err() == nil {
		last, ok := adv.history.pending.newestAbove(0)
		if ok {
			larger := v
			if h.N <= last.N {
				larger = adv.trees.view(ctx, last.Tree)
			}
			if _, err := adv.history.proveConsistent(ctx, last, h, larger); err != nil {
				return err
			}
		}

		if adv.history.pending.add(h, last) {
			return v.save(adv.putInBackground)
		}
	}
	return ctx.Err()
}

// advanceToCover commits the pending head h, unless another commit covers the record with the given
// id first. It returns the committed head, or a pending one if nothing can be committed right now.
func (adv *advancer) advanceToCover(ctx context.Context, id int64, h head) (head, error) {
	err := adv.advanceUntil(ctx, h, id+1)
	if err == nil {
		return adv.history.committed(ctx)
	}
	if commitMustWait(err) {
		if h, ok := adv.history.pending.useForRecord(id); ok {
			return h, nil
		}
	}
	return head{}, err
}

// commitMustWait reports whether a commit failed only because there is no quorum or the local disk
// cannot be written, so that it can be retried later.
func commitMustWait(err error) bool {
	return errors.Is(err, artifact.ErrNoQuorum) || errors.Is(err, artifact.ErrNoSpace) || errors.Is(err, errTileWrite)
}

// runPending commits the [pendingHeads] as soon as possible, until ctx is done. A head that is
// not marked as used is not committed. It stays pending until the committed tree is at least as
// large, and is then checked for a fork.
func (adv *advancer) runPending(ctx context.Context) {
	for ctx.Err() == nil && task.Await(ctx, adv.history.pending.wake) {
		for wait := time.Second; ctx.Err() == nil; wait = min(2*wait, 15*time.Second) {
			err := adv.catchPanic("commit tree heads", func() error { return adv.resolveAll(ctx) })
			if err == nil {
				break
			}
			adv.config.Log.Debug("tree head waits to be committed", "err", err)
			task.Sleep(ctx, jitter(wait))
		}
	}
}

// resolveAll calls [advancer.resolveOne] for each of the [pendingHeads], smallest tree first. It
// drops any head that has become invalid, and all heads if the database has forked.
func (adv *advancer) resolveAll(ctx context.Context) error {
	if _, err := adv.config.Catalog.Fork(ctx, adv.name); err == nil {
		adv.history.pending.clear()
	}

	var uncommittedErr error
	for _, h := range adv.history.pending.all() {
		ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
		err := adv.resolveOne(ctx, h)
		cancel()

		if errors.Is(err, errUncommitted) {
			uncommittedErr = err
			continue
		}
		if err != nil && !isInvalid(err) {
			return err
		}
		if err != nil {
			adv.config.Log.Warn("tree head is no longer valid", "size", h.N, "err", err)
			adv.history.pending.remove(h.Tree)
		}
	}
	return uncommittedErr
}

// errUncommitted means that this node leaves a tree head for a publication or another node to
// commit, because it is not marked as used.
var errUncommitted = errors.New("is not committed yet")

// resolveOne verifies that h is consistent with the committed head, and removes it from the pending
// heads. If h is marked as used, it commits h first. An unused head that is still ahead of
// the committed head stays pending, and the error matches errUncommitted.
func (adv *advancer) resolveOne(ctx context.Context, h pendingHead) error {
	current, err := adv.history.committed(ctx)
	if err != nil {
		return err
	}

	if h.N > current.N && !h.used {
		return fmt.Errorf("tree head of %d records, shown by %s, %w", h.N, h.from, errUncommitted)
	}
	if h.N > current.N {
		if err := adv.advance(ctx, h.head); err != nil {
			return err
		}
		adv.history.pending.remove(h.Tree)
		return nil
	}

	if err := adv.history.checkFrozen(ctx); err != nil {
		return err
	}
	proof, err := adv.history.proveConsistent(ctx, current, h.head, adv.trees.view(ctx, current.Tree))
	if err != nil {
		return err
	}

	// Records that are not published yet have proofs against h, so commit it even though a newer
	// head exists.
	if h.used && h.N < current.N {
		if err := adv.config.Catalog.CommitTreeHead(ctx, adv.name, h.note, current.N, proof); err != nil {
			return err
		}
	}
	adv.history.pending.remove(h.Tree)
	return nil
}
