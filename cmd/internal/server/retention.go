package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard"
	"modmirror/mirror/remote/feed"
	"modmirror/mirror/store/upkeep"
	"modmirror/replicate"
)

// openRetention opens the evictor and the eraser. The mirror must exist, and must not serve yet.
func (n *Node) openRetention() (err error) {
	catalog := n.replica.Retention
	if n.eraser, err = upkeep.NewEraser(n.mirror.Garbage(), catalog, n.removedCopies()); err != nil {
		return err
	}
	n.evictor, err = upkeep.NewEvictor(upkeep.EvictorConfig{
		MaxSize:    int64(n.config.Retention.MaxSize),
		KeepRecent: n.config.Retention.KeepRecent,
		Catalog:    catalog,
		Settle:     garbageCatalog{n.replica.Catalog, n}.Settle,
		// If all disks are full, no node is an owner, and every node with upstream access drops
		// zips.
		IsOwner:  func() bool { return n.upstream != nil && len(n.cluster.Owners.Of("max-size").Ahead) == 0 },
		Upstream: n.upstream,
		Budget:   n.config.Limits.Zip,
		Private:  n.modules.IsPrivate,
		Log:      n.log,
		Metrics:  n.metrics,
	})
	return err
}

// storedOrigins gives remove, who and affected the same aliases that the guard finds.
type storedOrigins struct {
	replicate.Reader
	entries *private.List
}

func (s storedOrigins) ReadAs(path string, info artifact.RevInfo) string {
	return cmp.Or(info.ReadAs(), guard.StoredAlias(s.entries, path, info).Path)
}

func (s storedOrigins) Twins(path string) []string { return s.entries.Twins(path) }

// skipDropped keeps a follower with --max-size from fetching zips again that it has dropped.
type skipDropped struct {
	feed.Target
	n *Node
}

func (t skipDropped) Acquire(ctx context.Context, mv module.Version, k artifact.Kind) error {
	if k == artifact.Zip && t.n.config.Retention.MaxSize > 0 {
		if _, dropped, err := t.n.replica.Retention.LastDrop(ctx, mv); err != nil || dropped {
			return err
		}
	}
	return t.Target.Acquire(ctx, mv, k)
}

// diskIsLow reports whether the trash must be emptied early.
func (n *Node) diskIsLow() bool { return n.disk.State() != "" }

// garbageCatalog is the catalog for the garbage collector.
type garbageCatalog struct {
	replicate.Reader
	n *Node
}

func (x garbageCatalog) Next(context.Context) (int64, error) {
	seq, _ := x.Root()
	return seq, nil
}

// Settle implements [upkeep.Names]. It refuses while this node's catalog cannot be trusted.
func (x garbageCatalog) Settle(ctx context.Context) error {
	st, err := x.n.replica.Status(ctx)
	switch {
	case err != nil:
		return err
	case st.Damage != "":
		return fmt.Errorf("%s: %w", damagedCatalog, artifact.ErrDamaged)
	case st.Diverged != "" || st.Refused != "":
		return fmt.Errorf("%s%s: %w", st.Diverged, st.Refused, artifact.ErrUnavailable)
	case st.Fault != "":
		return fmt.Errorf("%s: %w", st.Fault, artifact.ErrUnavailable)
	}
	if err := errors.Join(x.n.members.Refused(), x.n.cluster.CheckCaughtUp()); err != nil {
		return fmt.Errorf("%w: %w", err, artifact.ErrUnavailable)
	}
	return x.n.cluster.Raft.Settle(ctx)
}

func (r *reporter) garbageStatus() api.Garbage {
	s := api.Garbage{Garbage: r.n.mirror.Garbage().Last(), Restored: r.n.store.Restored()}
	if at, err := r.n.mirror.Garbage().Err(); err != nil {
		s.Error, s.ErrorAt = err.Error(), at
	}
	return s
}
