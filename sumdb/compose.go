package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// A lookup response consists of a record and a signed tree head that covers it. The client then
// requests tiles to verify the record against that head. This file picks a head for which this node
// has those tiles, so that verification also works offline.
//
// It prefers an anchor: an older head whose rightmost tiles have since filled up, and therefore
// also suit clients that know a newer tree (see "Anchors" in the package comment). The order is the
// deep anchor, the anchor, the newest committed head (called now in the code), and then the heads
// just before it. Tiles are fetched only if the stored ones suffice for none of these heads.

// lookupReply is the answer to a lookup: a record and a head. A cached one is valid only while the
// newest committed head stays the same, so each use checks the catalog. Nothing else can
// invalidate it, because records and heads are only added.
type lookupReply struct {
	module module.Version
	reply  reply
	newest int64 // size of the newest committed head when the answer was made

	// uncommitted is set if the response uses a tree head that is not committed yet. Such a
	// response is not cached.
	uncommitted bool
}

// notCommitted is the value of the Modmirror-Committed header in a response whose tree head is not
// committed yet.
var notCommitted = []string{"false"}

// lookupReplyCost is the approximate size of a lookupReply without its body and names, in bytes.
const lookupReplyCost = 300

func (c lookupReply) cost() int64 {
	return int64(len(c.reply.body)+len(c.module.Path)+len(c.module.Version)) + lookupReplyCost
}

// recordFinder is a method that finds the record for a lookup: [records.findViaOwner],
// [records.find] or [records.findHeld].
type recordFinder func(*records, context.Context, module.Version) (artifact.Record, error)

// compose builds the lookup response for m from its record and a tree head whose tiles are stored
// on this node. If heldOnly is set, it uses only stored data.
func (srv *server) compose(ctx context.Context, m module.Version, heldOnly bool,
	find recordFinder) (lookupReply, error) {
	record, err := find(srv.records, ctx, m)
	if err != nil {
		return lookupReply{}, err
	}

	// Read the head only now, because finding the record may have advanced it.
	now, err := srv.currentHead(ctx, heldOnly)
	if err != nil {
		return lookupReply{}, err
	}
	if record.ID >= now.N {
		return srv.composePending(ctx, m, record, heldOnly)
	}

	h, err := srv.storedHeadFor(ctx, record, now)
	switch {
	case err != nil && heldOnly:
		return lookupReply{}, fmt.Errorf("answer for %s: %w", m, notHeldAsAbsent(err))
	case err != nil:
		h, err = srv.bestHead(ctx, record, now, true)
	}
	if err != nil {
		return lookupReply{}, fmt.Errorf("answer for %s: %w", m, notAbsent(err))
	}

	if !heldOnly {
		srv.prefetchAnchors(ctx, record, now)
	}
	return newLookupReply(m, record, h, cacheLookup, now.N)
}

// composePending builds the response for a record that is newer than the committed head, using a
// head that is not committed yet. This is safe because that head is signed and consistent with the
// committed one, so only a fork can contradict it.
func (srv *server) composePending(ctx context.Context, m module.Version, record artifact.Record,
	heldOnly bool) (lookupReply, error) {
	h, ok := srv.history.pending.above(record.ID, false)
	if !ok {
		return lookupReply{}, fmt.Errorf("record %d of %s lies beyond every tree head that is known here: %w",
			record.ID, srv.name, artifact.ErrUnavailable)
	}

	r, err := srv.trees.prove(ctx, h, record, !heldOnly)
	if err != nil {
		return lookupReply{}, fmt.Errorf("answer for record %d: %w", record.ID, notHeldAsAbsent(err))
	}

	c, err := newLookupReply(m, r, h, cacheNever, 0)
	c.uncommitted = true
	return c, err
}

func newLookupReply(m module.Version, record artifact.Record, h head, cacheFor []string,
	newest int64) (lookupReply, error) {
	text, err := tlog.FormatRecord(record.ID, record.Text)
	if err != nil {
		return lookupReply{}, fmt.Errorf("answer for %s: %w", m, err)
	}
	return lookupReply{module: m, reply: newReply(slices.Concat(text, h.note), typeText, cacheFor), newest: newest}, nil
}

// currentHead returns the newest committed head. If there is none yet, it fetches and commits one,
// unless heldOnly is set. Only in that case can the error match [fs.ErrNotExist].
func (srv *server) currentHead(ctx context.Context, heldOnly bool) (head, error) {
	if !heldOnly {
		h, err := srv.advancer.ensureHead(ctx)
		return h, notAbsent(err)
	}

	h, err := srv.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return h, fmt.Errorf("no tree head of %s is held: %w", srv.name, fs.ErrNotExist)
	}
	return h, err
}

// notHeldAsAbsent turns a missing-tile error into a 404, for requests that allow stored data only.
func notHeldAsAbsent(err error) error {
	if errors.Is(err, errNotHeld) && !errors.Is(err, artifact.ErrDamaged) {
		return fmt.Errorf("%v: %w", err, fs.ErrNotExist)
	}
	return err
}

// storedHeadFor returns a head against which the record can be proven from stored tiles alone. It
// tries [server.bestHead] first, and then older heads.
func (srv *server) storedHeadFor(ctx context.Context, record artifact.Record, now head) (head, error) {
	h, err := srv.bestHead(ctx, record, now, false)
	if err == nil {
		return h, nil
	}

	older, olderErr := srv.newestUsable(ctx, now, func(h head) error {
		_, err := srv.trees.prove(ctx, h, record, false)
		return err
	})
	if olderErr == nil {
		return older, nil
	}
	return h, err
}

// prefetchAnchors starts fetching any missing tiles of the current anchors in the background, so
// that later responses can use those anchors.
func (srv *server) prefetchAnchors(ctx context.Context, record artifact.Record, now head) {
	for _, bits := range []uint{deepBits, anchorBits} {
		a, err := srv.history.anchor(ctx, now, bits)
		if err == nil && record.ID < a.N && !srv.trees.edgeHeld(ctx, a, now, false) {
			srv.forkWatch.enqueue(a)
		}
	}
}

// bestHead picks the head to serve with a record: the deep anchor, the anchor or the newest head,
// in that order. It verifies the record as a client with an empty cache would, to ensure that this
// node has every tile that the client will request.
func (srv *server) bestHead(ctx context.Context, record artifact.Record, now head, online bool) (head, error) {
	for _, bits := range []uint{deepBits, anchorBits} {
		a, err := srv.history.anchor(ctx, now, bits)
		if err != nil || record.ID >= a.N {
			continue
		}
		if !srv.trees.edgeHeld(ctx, a, now, online) {
			continue
		}
		if _, err := srv.trees.prove(ctx, a, record, online); err == nil {
			return a, nil
		}
	}

	_, err := srv.trees.prove(ctx, now, record, online)
	return now, err
}

// newestUsable returns the newest head for which check succeeds, trying the given head and up to 16
// committed before it. The fallback is needed because another node may have committed a head whose
// tiles this node has not stored yet.
func (srv *server) newestUsable(ctx context.Context, now head, check func(head) error) (head, error) {
	h, err := now, check(now)
	for range 16 {
		if err == nil || ctx.Err() != nil {
			break
		}

		older, readErr := srv.history.committedBelow(ctx, h.N)
		if readErr != nil {
			break
		}
		h, err = older, check(older)
	}
	return h, err
}
