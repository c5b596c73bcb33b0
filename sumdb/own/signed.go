package own

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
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

// CheckSigning tests whether new records get signed, by adding m to the log if necessary and waiting
// for a signed tree head that covers it. This is needed because a missing key or witness only
// becomes apparent when a record needs signing. The prove callback is the same as for [DB.Lookup].
//
// The timeout applies once to getting the record, and again to waiting for the head. If no head
// arrives, the error matches [artifact.ErrNoQuorum], and later calls fail immediately until there
// is a new head. If the record does not exist or takes too long to get, signing cannot be tested
// and the result is nil. It is an error, however, if the record's source is down.
func (db *DB) CheckSigning(ctx context.Context, m module.Version, timeout time.Duration,
	prove func(context.Context) (artifact.Record, error),
) error {
	all, err := db.names(ctx)
	if err != nil || all.current() == nil {
		return cmp.Or(err, artifact.ErrUnavailable)
	}

	head, start := all.current(), time.Now()
	noHead := func() error { return retry.MarkSince(artifact.ErrNoQuorum, db.awaitedSince(ctx, head.Name, start)) }
	if stalled := db.stalledHead.Load(); stalled != nil && stalled.Name == head.Name && stalled.Tree == head.Tree {
		return noHead()
	}

	r, err := db.record(ctx, m)
	if errors.Is(err, fs.ErrNotExist) {
		proveCtx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		appendErr := db.append(proveCtx, m, prove)
		if r, err = db.record(ctx, m); err != nil {
			if proveCtx.Err() != nil || !errors.Is(appendErr, artifact.ErrUnavailable) {
				return nil
			}
			return appendErr
		}
	}
	if err != nil {
		return err
	}

	signCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if _, err = db.awaitHead(signCtx, head.Name, r.id+1); err == nil || ctx.Err() != nil {
		return err
	}
	db.stalledHead.Store(head)
	return noHead()
}
