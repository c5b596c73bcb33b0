package own

import (
	"context"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// A cluster restored from a backup may lack records that were signed after the backup was taken.
// Until a signer has read them back from the bucket (takeover.go), the database is "resuming". This
// file makes requests wait or fail during that time.

// Resuming returns an error while a restored cluster may still have to recover records from the
// bucket. A new record appended before then could take the position of one that was already signed,
// and the cluster could never resume signing its checksum database. The catalog rejects such
// records itself, unless it was restored from a backup that predates the use of the bucket.
func (db *DB) Resuming(ctx context.Context) error {
	for _, s := range db.signers() {
		if db.isResuming(ctx, s.key.Name) {
			return artifact.Resuming(s.key.Name)
		}
	}
	return nil
}

// AwaitResumed is like [DB.Resuming], but first gives a restored cluster some time to recover its
// records from the bucket.
func (db *DB) AwaitResumed(ctx context.Context) error {
	for _, s := range db.signers() {
		if err := db.awaitTakeover(ctx, s.key.Name); err != nil {
			return err
		}
	}
	return nil
}

// isResuming reports whether this cluster was restored, and may still have to read the named
// checksum database's newest records back from the bucket before it can sign again.
func (db *DB) isResuming(ctx context.Context, name string) bool {
	all, err := db.names(ctx)
	if err != nil {
		// The error can be dropped, because the catalog reports its own read errors.
		return false
	}

	n, s := all.find(name), db.signer(name)
	if isActiveInBucket(n) && s != nil && s.superseded.Load() {
		return true
	}
	catalogKnows := n != nil && (!n.Inherited || n.Retired || n.Bucket != "")
	if catalogKnows {
		return n.IsResuming()
	}

	// The database may have been bound to the bucket after the backup was taken, in which case the
	// restored catalog does not know. Assume so until the signer has checked the bucket.
	if s == nil || !db.config.UseBucket || s.noTakeover.Load() {
		return false
	}
	st, _ := db.config.Catalog.State(ctx)
	wasRestored := !st.Refounded.IsZero()
	mayPredateRestore := n != nil || s.key.Cluster != st.Cluster
	return wasRestored && mayPredateRestore
}

// awaitTakeover blocks while the named database is being recovered from the bucket, for at most
// ownerWait. Requests must wait, because a client may already have seen a tree head that covers
// records which this node has yet to recover.
func (db *DB) awaitTakeover(ctx context.Context, name string) error {
	begin := time.Now()
	for db.isResuming(ctx, name) {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if time.Since(begin) >= ownerWait {
			return artifact.Resuming(name)
		}
		if err := db.config.CutOff(); err != nil {
			return fmt.Errorf("%w: %w", artifact.Resuming(name), err)
		}

		task.Sleep(ctx, shortPause)
	}
	return nil
}
