package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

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
// deep anchor, the anchor, the newest committed head, and then the heads just before it. Tiles are
// fetched only if the stored ones suffice for none of these heads.

// lookupReply is the answer to a lookup: a record and a head. A cached reply is valid only while
// the newest committed head and the late note stay the same, so each use checks both. Nothing else
// can invalidate it, because records and heads are only added.
type lookupReply struct {
	module module.Version
	reply  reply
	newest int64 // size of the newest committed head when the answer was made
	late   *head // the late note before the answer was made, or nil

	// lacksKeys is set if missing tiles have forced a head with fewer signatures. Such a response is
	// not cached.
	lacksKeys bool

	// uncommitted is set if the response uses a tree head that is not committed yet. Such a
	// response is not cached.
	uncommitted bool
}

// notCommitted is the value of the Modmirror-Committed header in a response whose tree head is not
// committed yet.
var notCommitted = []string{"false"}

// lookupReplyCost is the approximate size of a lookupReply without its body, module path and
// version, in bytes.
const lookupReplyCost = 300

func (c lookupReply) cost() int64 {
	return int64(len(c.reply.body)+len(c.module.Path)+len(c.module.Version)) + lookupReplyCost
}

// isFor reports whether the reply was made while current was the newest committed head, and
// late was the late note.
func (c lookupReply) isFor(current head, late *head) bool {
	return c.newest == current.N && c.late == late
}

// recordFinder is a method that finds the record for a lookup: [records.findViaOwner],
// [records.find] or [records.findStored].
type recordFinder func(*records, context.Context, module.Version) (artifact.Record, error)

// compose builds the lookup response for m from its record and a tree head whose tiles are stored
// on this node. If storedOnly is set, it uses only stored data.
func (srv *server) compose(ctx context.Context, m module.Version, storedOnly bool,
	find recordFinder) (lookupReply, error) {
	record, err := find(srv.records, ctx, m)
	if err != nil {
		return lookupReply{}, err
	}

	// Read the head after calling find, which may have committed a newer head.
	current, err := srv.currentHead(ctx, storedOnly)
	if err != nil {
		return lookupReply{}, err
	}
	if record.ID >= current.N {
		return srv.composePending(ctx, m, record, storedOnly)
	}

	h, err := srv.storedHeadFor(ctx, record, current)
	switch {
	case err != nil && storedOnly:
		return lookupReply{}, fmt.Errorf("response for %s: %w", m, missingTileAsNotFound(err))
	case err != nil:
		h, err = srv.bestHead(ctx, record, current, mayFetch)
	}
	if err != nil {
		return lookupReply{}, fmt.Errorf("response for %s: %w", m, notFoundAsUnavailable(err))
	}

	preferred := srv.history.preferredHeads(ctx, record.ID, current)
	if !storedOnly {
		srv.prefetchAnchors(ctx, preferred, current)
	}

	firstChoice := current
	if len(preferred) > 0 {
		firstChoice = preferred[0]
	}
	if firstChoice.hasSecond && !h.hasSecond && !storedOnly {
		h = srv.fetchHeadWithSecond(ctx, record, current, h)
	}

	losesSecond := firstChoice.hasSecond && !h.hasSecond
	hasAllKeys := h.hasKeysOf(current) && !losesSecond
	if h.Tree == firstChoice.Tree || hasAllKeys {
		return newLookupReply(m, record, h, cacheLookup, current)
	}

	resp, err := newLookupReply(m, record, h, cacheNever, current)
	resp.lacksKeys = true
	return resp, err
}

// fetchHeadWithSecond fetches the missing tiles of a head that has the second signature, and returns
// that head. The wait is short, because the fallback suits the clients that need only one signature.
func (srv *server) fetchHeadWithSecond(ctx context.Context, record artifact.Record, current, fallback head) head {
	ctx, cancel := context.WithTimeout(ctx, 2*peerTimeout)
	defer cancel()

	if h, err := srv.bestHead(ctx, record, current, mayFetch); err == nil && h.hasSecond {
		return h
	}
	return fallback
}

// composePending builds the response for a record that is newer than the committed head, using a
// head that is not committed yet. This is safe because that head is signed and consistent with the
// committed one, so only a fork can contradict it.
func (srv *server) composePending(ctx context.Context, m module.Version, record artifact.Record,
	storedOnly bool) (lookupReply, error) {
	h, ok := srv.history.pending.newestAbove(record.ID)
	if !ok {
		return lookupReply{}, fmt.Errorf("record %d of %s lies beyond every tree head that is known here: %w",
			record.ID, srv.name, artifact.ErrUnavailable)
	}

	mode := mayFetch
	if storedOnly {
		mode = noFetch
	}
	if err := srv.trees.check(ctx, h, record, mode); err != nil {
		return lookupReply{}, fmt.Errorf("response for record %d: %w", record.ID, missingTileAsNotFound(err))
	}

	resp, err := newLookupReply(m, record, h, cacheNever, head{})
	resp.uncommitted = true
	return resp, err
}

func newLookupReply(m module.Version, record artifact.Record, h head, cacheFor []string,
	current head) (lookupReply, error) {
	text, err := tlog.FormatRecord(record.ID, record.Text)
	if err != nil {
		return lookupReply{}, fmt.Errorf("response for %s: %w", m, err)
	}
	return lookupReply{
		module: m,
		reply:  newReply(text, typeText, cacheFor).withNote(h.note),
		newest: current.N,
	}, nil
}

// currentHead returns the newest committed head. If there is none yet, it fetches and commits one,
// unless storedOnly is set. The error can match [fs.ErrNotExist] only if storedOnly is set.
func (srv *server) currentHead(ctx context.Context, storedOnly bool) (head, error) {
	if !storedOnly {
		h, err := srv.advancer.ensureHead(ctx)
		return h, notFoundAsUnavailable(err)
	}

	h, err := srv.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return h, fmt.Errorf("no tree head of %s is stored: %w", srv.name, fs.ErrNotExist)
	}
	return h, err
}

// missingTileAsNotFound turns a missing-tile error into a 404, for requests that allow stored data
// only.
func missingTileAsNotFound(err error) error {
	if errors.Is(err, errTileMissing) && !errors.Is(err, artifact.ErrDamaged) {
		return fmt.Errorf("%v: %w", err, fs.ErrNotExist)
	}
	return err
}

// storedHeadFor returns a head against which the record can be proven from stored tiles alone. It
// tries [server.bestHead] first, and then older heads.
func (srv *server) storedHeadFor(ctx context.Context, record artifact.Record, current head) (head, error) {
	h, err := srv.bestHead(ctx, record, current, noFetch)
	if err == nil {
		return h, nil
	}

	older, olderErr := srv.newestUsable(ctx, current, func(h head) error {
		return srv.trees.check(ctx, h, record, noFetch)
	})
	if olderErr == nil {
		return older, nil
	}
	return h, err
}

// prefetchAnchors starts fetching any missing tiles of the current anchors in the background, so
// that later responses can use those anchors. An anchor is an older tree head that lookups prefer
// to the newest one; see [server.bestHead].
func (srv *server) prefetchAnchors(ctx context.Context, anchors []head, current head) {
	for _, a := range anchors {
		if !srv.trees.edgeAvailable(ctx, a, current, noFetch) {
			srv.forkWatch.enqueue(a)
		}
	}
}

// bestHead picks the head to serve with a record: the first usable one of [history.preferredHeads],
// or else the newest. It verifies the record as a client with an empty cache would, to ensure that
// this node has every tile that the client will request.
func (srv *server) bestHead(ctx context.Context, record artifact.Record, current head, mode fetchMode) (head, error) {
	for _, anchor := range srv.history.preferredHeads(ctx, record.ID, current) {
		if !srv.trees.edgeAvailable(ctx, anchor, current, mode) {
			continue
		}
		if srv.trees.check(ctx, anchor, record, mode) == nil {
			return anchor, nil
		}
	}

	return current, srv.trees.check(ctx, current, record, mode)
}

// newestUsable returns the newest head for which check succeeds. It starts with the given head and
// works backwards through the committed heads. The fallback is needed because another node may have
// committed a head whose tiles this node has not stored yet.
func (srv *server) newestUsable(ctx context.Context, current head, check func(head) error) (head, error) {
	h := current
	err := check(h)
	for range maxOlderHeads {
		if err == nil || ctx.Err() != nil {
			break
		}

		older, readErr := srv.history.committedBelow(ctx, h.N)
		if readErr != nil {
			break
		}
		h = older
		err = check(h)
	}
	return h, err
}
