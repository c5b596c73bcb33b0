package continuous

import (
	"context"
	"errors"

	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
)

// Salvage writes what is left of the latest catalog of a damaged backup to a new file at path. It
// takes the newest intact snapshot, and applies every intact segment after it, also beyond a gap.
// The cluster may never have had that state, so it must not be restored. But each revocation and
// each upload in it was committed.
func Salvage(ctx context.Context, store bucket.Store, path string) error {
	c, err := openChain(ctx, store)
	if err != nil {
		return err
	}

	for s := c.newest; s != nil; {
		err := receiveBase(ctx, store, s.Base, path)
		if err == nil {
			return c.replayIntact(ctx, path, s)
		}
		if !isLost(err) {
			return err
		}

		if s, err = newestIntact(ctx, store, c.first, min(s.Base.After, s.Number-1)); err != nil {
			return err
		}
	}
	return damaged(store, basePrefix, "no snapshot can be read")
}

// replayIntact applies all intact segments of from's cluster to from's snapshot, which is at path.
func (c chain) replayIntact(ctx context.Context, path string, from *segment) (err error) {
	db := catalog.New(path, nil)
	const readOnly = false
	if err := db.Open(readOnly); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	for first := max(from.Base.After+1, c.first); first <= c.last; first += readAhead {
		segments, errs := readSegments(ctx, c.store, first, c.last)

		var entries []catalog.Entry
		for i, s := range segments {
			if errs[i] != nil && !isLost(errs[i]) {
				return errs[i]
			}
			if errs[i] == nil && s.Cluster == from.Cluster {
				entries = append(entries, s.entries...)
			}
		}

		if err := db.Replay(entries); err != nil {
			return err
		}
	}
	return nil
}
