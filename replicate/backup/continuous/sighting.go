package continuous

import (
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/store/bucket"
	"modmirror/replicate/history"
)

// This file tells the node's [replicate.Histories] of a second history in the bucket: one that has
// a common past with this cluster, and that this cluster may not continue. Followers get the
// leader's sighting from package cluster.

// A conflict is the error for a prefix that holds a second history.
type conflict struct {
	address string
	isEmpty bool                // the history has disappeared from the prefix
	read    *history.BucketRead // nil if the node already knew of the history
}

func conflictWith(read history.BucketRead) conflict {
	return conflict{address: read.Address, read: &read}
}

func (c conflict) Unwrap() error { return ErrForeign }

func (c conflict) Error() string {
	if c.isEmpty {
		return fmt.Sprintf("%s had a second history, so %v", c.address, ErrForeign)
	}
	return fmt.Sprintf("%s belongs to a second history, so %v", c.address, ErrForeign)
}

// updateSighting sets or withdraws the sighting, given the result of an attempt to acquire the
// prefix. A failure to read the bucket changes nothing.
func (w *Writer) updateSighting(err error) {
	histories := w.config.Replica.Histories
	switch c, isConflict := errors.AsType[conflict](err); {
	case c.read != nil:
		histories.Observe(*c.read)
		w.hasRivalLedger.Store(true)
	case isConflict:
		histories.Observe(history.PrefixListed{Address: c.address, IsEmpty: c.isEmpty})
	case err == nil || errors.Is(err, errClaimPending):
		histories.Observe(history.PrefixFree{})
	}
}

// sighting returns the second history that this node has seen in store, if there is one.
func (c Cluster) sighting(store bucket.Store) (_ history.Sighting, ok bool) {
	return c.Replica.Histories.Facts().InBucket(store.String())
}

// findTip is like the function [findTip], and also fails if a second history has left the prefix,
// or if this cluster is a clone of the one that writes there.
func (w *Writer) findTip(ctx context.Context) (tip, error) {
	c := w.config
	t, err := findTip(ctx, c.Bucket, c.Cluster)
	if _, isSeen := c.sighting(c.Bucket); isSeen && err == nil {
		if t.number == 0 || c.Replica.Histories.Facts().IsCloneOf(t.owner, c.Bucket.String()) {
			return t, conflict{address: c.Bucket.String(), isEmpty: t.number == 0}
		}
	}
	if err != nil || t.number == 0 {
		return t, err
	}

	// A catalog that names another address knows of the move, and is moving back.
	known, err := c.Replica.Catalog.BucketAddress(ctx)
	if err != nil || known != "" && known != c.Bucket.String() {
		return t, err
	}
	t.movedTo, err = readNote(ctx, c.Bucket, movedName(t.number))
	if t.movedTo == c.Bucket.String() { // the note was written under another address of this bucket
		t.movedTo = ""
	}
	if t.movedTo != "" && t.owner == c.Replica.Cluster() {
		err = fmt.Errorf("the backup in %s has moved to %.300s, so %w", c.Bucket, t.movedTo, ErrForeign)
	}
	return t, err
}

// lookForHistory looks for a second history in the bucket, on a node that does not lead. Newer
// commits of the node's own cluster are none here: they only show that the node is partitioned.
func (w *Writer) lookForHistory(ctx context.Context) {
	if !w.running.TryAcquire() {
		return
	}
	defer w.running.Release()

	tipCtx, cancel := context.WithTimeout(ctx, startTipTimeout)
	defer cancel()
	t, err := w.findTip(tipCtx)
	isOthers := errors.Is(err, ErrForeign) && t.number > 0 && t.owner != w.config.Replica.Cluster()
	if !isOthers {
		return
	}

	if t.rules() != w.looked.rules {
		c, err := w.compare(ctx, t)
		if err != nil {
			return
		}
		w.looked.rules, w.looked.comparison = t.rules(), c
	}
	if w.looked.IsRelated {
		w.updateSighting(conflictWith(w.looked.read))
	}
}

// hasLongBeenLeaderless reports whether the node has known no leader for longer than an election.
func (w *Writer) hasLongBeenLeaderless() bool {
	since := w.config.Replica.LeaderLost()
	return !since.IsZero() && time.Since(since) > w.config.Replica.ElectionTime()
}
