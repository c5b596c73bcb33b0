package own

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// IsSigned reports whether clients of the current name can verify m without a new head.
func (db *DB) IsSigned(ctx context.Context, m module.Version) bool {
	all, err := db.names(ctx)
	if err != nil || all.current() == nil {
		return false
	}
	r, err := db.record(ctx, m, true)
	return err == nil && r.id < all.current().Tree.N
}

// Signs reports whether new records get signed, by trying it with m. A missing key or witness shows
// only when a record waits for its head. prove is as for [DB.Lookup].
//
// It waits at most patience for the record, and as long again for the head. If no head
// comes, later calls return false at once until there is a new head. A record that is slow or
// missing says nothing about signing, so only an outage of its source makes the result false.
func (db *DB) Signs(ctx context.Context, m module.Version, patience time.Duration,
	prove func(context.Context) (artifact.Record, error),
) bool {
	all, err := db.names(ctx)
	if err != nil || all.current() == nil {
		return false
	}

	head := all.current()
	if stalled := db.stalled.Load(); stalled != nil && stalled.Name == head.Name && stalled.Tree == head.Tree {
		return false
	}

	r, err := db.record(ctx, m, true)
	if errors.Is(err, fs.ErrNotExist) {
		proving, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		failed := db.append(proving, m, prove)
		if r, err = db.record(ctx, m, true); err != nil {
			return proving.Err() != nil || !errors.Is(failed, artifact.ErrUnavailable)
		}
	}
	if err != nil {
		return false
	}

	signing, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	_, err = db.awaitHead(signing, head.Name, r.id+1)
	if err != nil && ctx.Err() == nil {
		db.stalled.Store(head)
	}
	return err == nil
}
