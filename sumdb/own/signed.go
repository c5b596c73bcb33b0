package own

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// IsSigned reports whether m is already covered by the newest tree head signed under the log's
// current database name.
func (db *DB) IsSigned(ctx context.Context, m module.Version) bool {
	all, err := db.names(ctx)
	if err != nil || all.current() == nil {
		return false
	}
	r, err := db.record(ctx, m)
	return err == nil && r.id < all.current().Tree.N
}

// Signs tests whether new records get signed, by adding m to the log if necessary and waiting for a
// signed tree head that covers it. This is needed because a missing key or witness only becomes
// apparent when a record needs signing. The prove callback is the same as for [DB.Lookup].
//
// The timeout applies once to getting the record, and again to waiting for the head. If no head
// arrives, later calls return false immediately until there is a new one. If the record does not
// exist or takes too long to get, signing cannot be tested and Signs returns true. It returns
// false, however, if the record's source is down.
func (db *DB) Signs(ctx context.Context, m module.Version, timeout time.Duration,
	prove func(context.Context) (artifact.Record, error),
) bool {
	all, err := db.names(ctx)
	if err != nil || all.current() == nil {
		return false
	}

	head := all.current()
	if stalled := db.stalledHead.Load(); stalled != nil && stalled.Name == head.Name && stalled.Tree == head.Tree {
		return false
	}

	r, err := db.record(ctx, m)
	if errors.Is(err, fs.ErrNotExist) {
		proveCtx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		appendErr := db.append(proveCtx, m, prove)
		if r, err = db.record(ctx, m); err != nil {
			return proveCtx.Err() != nil || !errors.Is(appendErr, artifact.ErrUnavailable)
		}
	}
	if err != nil {
		return false
	}

	signCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err = db.awaitHead(signCtx, head.Name, r.id+1)
	if err != nil && ctx.Err() == nil {
		db.stalledHead.Store(head)
	}
	return err == nil
}
