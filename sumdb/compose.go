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

// composed is what a lookup is answered with: a record and a head. It is as good as the newest committed head that it was
// put together for, and not good for another: every use of it has to ask the catalog what that is now. Nothing else that
// the answer depends on can change: records and heads are only added.
type composed struct {
	module module.Version
	reply  reply
	newest int64 // records in that head

	uncommitted bool // the head is not committed: the answer is not kept
}

var notCommitted = []string{"false"}

// composedCost is about what a composed takes besides its body, its path and the bookkeeping of the cache.
const composedCost = 300

func (c composed) cost() int64 {
	return int64(len(c.reply.body)+len(c.module.Path)+len(c.module.Version)) + composedCost
}

// lookingUp is how the record of a lookup is found: [DB.Record], or what comes before it.
type lookingUp func(*records, context.Context, module.Version) (artifact.Record, error)

// compose returns the answer for m: its record, as ask finds it, and the head that goes with it, whose tiles are held. If
// only is set, no source is asked.
func (srv *server) compose(ctx context.Context, m module.Version, only bool, ask lookingUp) (composed, error) {
	record, err := ask(srv.records, ctx, m)
	if err != nil {
		return composed{}, err
	}
	now, err := srv.headOrHeld(ctx, only) // after the record: that may have moved it
	if err != nil {
		return composed{}, err
	}
	if record.ID >= now.N {
		return srv.composeAhead(ctx, m, record, only)
	}
	h, err := srv.headHeld(ctx, record, now)
	switch {
	case err != nil && only:
		return composed{}, fmt.Errorf("answer for %s: %w", m, held(err))
	case err != nil:
		h, err = srv.bestHead(ctx, record, now, true)
	}
	if err != nil {
		return composed{}, fmt.Errorf("answer for %s: %w", m, absence(err))
	}
	if !only {
		srv.wantEdges(ctx, record, now)
	}
	return answerWith(m, record, h, cacheLookup, now.N)
}

// composeAhead returns the answer to a lookup of record, which lies beyond the committed head. What it says stays true: its
// head is signed and proven consistent with the committed one, so no later head can contradict it but half of a fork.
func (srv *server) composeAhead(ctx context.Context, m module.Version, record artifact.Record, only bool) (composed, error) {
	h, ok := srv.history.ahead.over(record.ID, false)
	if !ok {
		return composed{}, fmt.Errorf("record %d of %s lies beyond every tree head that is known here: %w", record.ID, srv.name, artifact.ErrUnavailable)
	}
	r, err := srv.trees.prove(ctx, h, record, !only)
	if err != nil {
		return composed{}, fmt.Errorf("answer for record %d: %w", record.ID, held(err))
	}
	c, err := answerWith(m, r, h, cacheNever, 0)
	c.uncommitted = true
	return c, err
}

// answerWith puts an answer together.
func answerWith(m module.Version, record artifact.Record, h head, cacheFor []string, newest int64) (composed, error) {
	text, err := tlog.FormatRecord(record.ID, record.Text)
	if err != nil {
		return composed{}, fmt.Errorf("answer for %s: %w", m, err)
	}
	return composed{module: m, reply: newReply(slices.Concat(text, h.note), typeText, cacheFor), newest: newest}, nil
}

// headOrHeld returns the newest committed head. If there is none, it makes the first, unless only what is held will do:
// then, and only then, an error matches [fs.ErrNotExist].
func (srv *server) headOrHeld(ctx context.Context, only bool) (head, error) {
	if !only {
		h, err := srv.advancer.ensureHead(ctx)
		return h, absence(err)
	}
	h, err := srv.history.committed(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return h, fmt.Errorf("no tree head of %s is held: %w", srv.name, fs.ErrNotExist)
	}
	return h, err
}

// held returns err for an answer that only what is held will do for: a tile that is not is a reason for 404 then.
func held(err error) error {
	if errors.Is(err, errNotHeld) && !errors.Is(err, artifact.ErrDamaged) {
		return fmt.Errorf("%v: %w", err, fs.ErrNotExist)
	}
	return err
}

// headHeld returns the head to answer record with from what the store has. What [DB.bestHead] finds there comes first, and
// if that is nothing, an older head has to do.
func (srv *server) headHeld(ctx context.Context, record artifact.Record, now head) (head, error) {
	h, err := srv.bestHead(ctx, record, now, false)
	if err == nil {
		return h, nil
	}
	older, err2 := srv.heldHead(ctx, now, func(h head) error {
		_, err := srv.trees.prove(ctx, h, record, false)
		return err
	})
	if err2 == nil {
		return older, nil
	}
	return h, err
}

// wantEdges has the edges of now's anchors, where they are not held, fetched in the background: the next answer for record
// can take them.
func (srv *server) wantEdges(ctx context.Context, record artifact.Record, now head) {
	for _, bits := range []uint{deepBits, anchorBits} {
		if a, err := srv.history.anchor(ctx, now, bits); err == nil && record.ID < a.N && !srv.trees.edgeHeld(ctx, a, now, false) {
			srv.forkWatch.meet(a)
		}
	}
}

// bestHead returns the head to answer record with: the deep anchor, the anchor, or now, the newest head. It is one with
// which a client without any state gets all it needs from this node, tried out as such a client would.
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

// heldHead returns the newest committed head, of now and a few before it, for which held finds the tiles that it wants.
// Another node may have moved the head since this one last held all of its tiles.
func (srv *server) heldHead(ctx context.Context, now head, held func(head) error) (head, error) {
	h, err := now, held(now)
	for range 16 {
		if err == nil || ctx.Err() != nil {
			break
		}
		older, err2 := srv.history.committedBelow(ctx, h.N)
		if err2 != nil {
			break
		}
		h, err = older, held(older)
	}
	return h, err
}
