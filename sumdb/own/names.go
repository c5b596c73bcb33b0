package own

import (
	"context"
	"fmt"

	"modmirror/mirror/artifact"
)

// names is an immutable snapshot of the checksum databases that [Catalog.Names] returns.
type names struct {
	epoch uint64
	list  []artifact.OwnName
}

func (db *DB) names(ctx context.Context) (*names, error) {
	epoch := db.config.Catalog.Epoch()
	if all := db.cachedNames.Load(); all != nil && all.epoch == epoch {
		return all, nil
	}

	list, err := db.config.Catalog.Names(ctx)
	if err != nil {
		return nil, err
	}

	all := &names{epoch: epoch, list: list}
	db.cachedNames.Store(all)
	return all, nil
}

// find returns the database with the given name, or nil.
func (all *names) find(name string) *artifact.OwnName {
	for i := range all.list {
		if all.list[i].Name == name {
			return &all.list[i]
		}
	}
	return nil
}

// current returns the database that clients should use: the newest active one, or nil. While a
// database's records are still being copied to the bucket, an older active database is preferred.
func (all *names) current() (n *artifact.OwnName) {
	for i := range all.list {
		next := &all.list[i]
		isCopying := next.Bucket != "" && !next.Saved
		if next.IsActive() && (n == nil || !isCopying) {
			n = next
		}
	}
	return n
}

// checkActive returns nil unless signing has stopped for the named database. In that case it
// returns the error to show to a client that needs a newer head.
func (all *names) checkActive(name string) error {
	n, next := all.find(name), all.current()
	if n == nil || n.IsActive() {
		return nil
	}

	why := "ended when this mirror was restored or recovered"
	if n.Retired {
		why = "is retired"
	}
	switch {
	case n.IsResuming():
		return artifact.Resuming(name)
	case next != nil:
		return fmt.Errorf("checksum database %s %s; if the operator confirms the key, run: go env -w GOSUMDB=%s: %w",
			name, why, next.Key, artifact.ErrPolicy)
	case !n.Retired && len(n.Witnesses) > 0:
		return fmt.Errorf("checksum database %s is stopped until its witnesses confirm this restored mirror: %w",
			name, artifact.ErrUnavailable)
	}
	return fmt.Errorf("checksum database %s %s; ask the operator for a new GOSUMDB: %w", name, why, artifact.ErrPolicy)
}
