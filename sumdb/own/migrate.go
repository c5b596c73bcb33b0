package own

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/base/units"
)

// Newer clients reject legacy records; see [artifact.Logged.Text]. Once the feature level allows it,
// the leader appends a replacement for each of them. The catalog stores the progress, so any later
// leader continues the migration, also after a restore.
//
// A lookup gets the replacement if the head of its name covers it, and otherwise the legacy record.
// Older clients therefore keep working while nothing can be signed, and under retired names.

const (
	// migratePause separates the batches of the migration, which leaves time for other commits.
	migratePause = 100 * time.Millisecond
	// replacementWait is how long a lookup waits for a signed replacement. It exceeds standbyDelay.
	replacementWait = 2 * time.Second
)

// Migration is the progress of replacing legacy records.
type Migration struct {
	Checked int64 `json:"checked"` // number of records that have a replacement, or need none
	Total   int64 `json:"total"`
	Waiting bool  `json:"waiting,omitempty"` // the cluster's feature level does not allow it yet
}

// String describes the progress for an operator.
func (m Migration) String() string {
	const what = "migration for newer Go releases: "
	if m.Waiting {
		return what + "starts when the upgrade is finalized (modmirror cluster finalize)"
	}
	if m.Checked == m.Total {
		return what + "ends when its last records are signed"
	}
	return what + fmt.Sprintf("%d of %s checked", m.Checked, units.Count(m.Total, "record"))
}

// migration returns the progress of the migration, or nil if it is complete. That includes the
// signature of the current name, if any, because clients get and cache legacy records until then.
func (db *DB) migration(ctx context.Context, st artifact.OwnState, current *artifact.OwnName) *Migration {
	isUnsigned := current != nil && current.Tree.N < st.ReplacementEnd
	if st.Migrated == st.LegacyEnd && !isUnsigned {
		return nil
	}
	return &Migration{Checked: st.Migrated, Total: st.LegacyEnd, Waiting: !db.canMigrate(ctx)}
}

func (db *DB) canMigrate(ctx context.Context) bool {
	// The error can be ignored, because the catalog reports its own read errors.
	allowed, _ := db.config.Catalog.CanMigrate(ctx)
	return allowed
}

// isMigrationDue reports whether legacy records may remain, and can be replaced now.
func (db *DB) isMigrationDue(ctx context.Context) bool {
	st := db.appendableState(ctx)
	return st.Migrated < st.LegacyEnd && db.canMigrate(ctx)
}

// migrate appends replacements for as long as this node is the leader. Each batch waits until the
// log is signed, so the head for a new version has at most one batch to save to the bucket.
func (db *DB) migrate(ctx context.Context) error {
	for db.config.Node.IsActiveLeader() && db.isMigrationDue(ctx) {
		all, err := db.names(ctx)
		if err != nil || all.current() == nil {
			return err
		}
		if _, err := db.awaitHead(ctx, all.current().Name, db.appendableState(ctx).Size); err != nil {
			return err
		}

		if !task.Sleep(ctx, migratePause) || db.Resuming(ctx) != nil {
			break
		}
		if err := db.config.Catalog.MigrateBatch(ctx); err != nil {
			return err
		}
	}
	return nil
}

// replacementResponse returns a lookup response with the replacement of a legacy record, or nil if
// none is signed within replacementWait. After such a timeout, lookups under that name do not wait
// again until its head has grown.
func (db *DB) replacementResponse(ctx context.Context, head *artifact.OwnName, legacy record) []byte {
	if !db.canMigrate(ctx) {
		return nil
	}
	if r, err := db.replacement(ctx, legacy.module); err == nil && r.id < head.Tree.N {
		return r.withHead(head)
	}
	if size, _ := db.stalledSizes.Load(head.Name); size == head.Tree.N {
		return nil
	}

	waitCtx, cancel := context.WithTimeout(ctx, replacementWait)
	defer cancel()

	response, err := db.awaitReplacement(waitCtx, head.Name, legacy)
	if err != nil && waitCtx.Err() != nil && ctx.Err() == nil {
		db.stalledSizes.Store(head.Name, head.Tree.N)
	}
	return response
}

// awaitReplacement appends the replacement of a legacy record if necessary, and returns its lookup
// response once it is signed.
func (db *DB) awaitReplacement(ctx context.Context, name string, legacy record) ([]byte, error) {
	if err := db.AwaitResumed(ctx); err != nil {
		return nil, err
	}
	if err := db.checkActive(ctx, name); err != nil {
		return nil, err
	}

	r, err := db.replacement(ctx, legacy.module)
	if errors.Is(err, fs.ErrNotExist) {
		if err := db.config.Catalog.MigrateRecord(ctx, legacy.id); err != nil {
			return nil, err
		}
		r, err = db.replacement(ctx, legacy.module)
	}
	if err != nil {
		return nil, err
	}
	return db.signedResponse(ctx, name, r)
}

// replacement returns the record that replaces the legacy record of m, signed or not.
func (db *DB) replacement(ctx context.Context, m module.Version) (record, error) {
	return cachedRecord(ctx, db.replacements, m, db.config.Catalog.FindReplacement)
}
